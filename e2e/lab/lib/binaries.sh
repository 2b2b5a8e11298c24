# Kubernetes and what goes with it, built from two Go modules: tools/kubernetes pins Kubernetes and Helm, tools/ the rest.
# Each set of programs has a directory in the cache that is named after its main version and stamped with a checksum of
# the pins: a changed go.mod, program or list builds it anew.
#
# Kubernetes' own programs and Helm take most of that time. So they are fetched from conda-forge where micromamba is
# installed, in the versions of go.mod, and used if they have the checksums in tools/prebuilt.sha256.
# shellcheck shell=bash

declare -A MAIN_MODULE=([kubernetes]=k8s.io/kubernetes [helm]=helm.sh/helm/v4)
declare -A PROGRAMS=(
  [kubernetes]="k8s.io/kubernetes/cmd/kube-apiserver k8s.io/kubernetes/cmd/kube-controller-manager
    k8s.io/kubernetes/cmd/kube-proxy k8s.io/kubernetes/cmd/kube-scheduler
    k8s.io/kubernetes/cmd/kubectl k8s.io/kubernetes/cmd/kubelet"
  [helm]=helm.sh/helm/v4/cmd/helm # by itself: charts are checked without a cluster
)
# These go into the set `kubernetes`, too.
ADDITIONS=(./coredns ./etcd ./network-policies github.com/rancher/local-path-provisioner)
declare -A CONDA_PACKAGES=([kubernetes]="kubernetes-server kubernetes-node kubernetes-client" [helm]=kubernetes-helm)

pinned_version() { awk -v m="$1" '$1 == m && $2 ~ /^v/ {print $2; exit}' "$LAB_DIR/tools/kubernetes/go.mod"; } # MODULE -> v1.2.3

binaries_directory() { echo "$CACHE/$1-$(pinned_version "${MAIN_MODULE[$1]}")"; } # SET

binaries_path() { echo "$(binaries_directory kubernetes):$(binaries_directory helm)"; }

# The stamp leaves the toolchain out: a machine may have only the cache.
binaries_stamp() { # SET
  { cat "$LAB_DIR"/tools/{go.*,kubernetes/go.*,prebuilt.sha256,*/*.go} && echo "${PROGRAMS[$1]}" "${ADDITIONS[@]}" && link_flags; } \
    | sha256sum | cut -c1-64
}

set_is_built() { [ "$(cat "$(binaries_directory "$1")/.stamp" 2>/dev/null)" = "$(binaries_stamp "$1")" ]; } # SET

binaries_are_built() { set_is_built kubernetes && set_is_built helm; }

link_flags() { # what the projects' own builds set, so that the programs know their versions
  local kubernetes minor prefix
  kubernetes=$(pinned_version k8s.io/kubernetes)
  minor=${kubernetes#v1.} minor=${minor%%.*}
  echo "-s -w -X k8s.io/component-base/version.gitVersion=$kubernetes"
  echo "-X helm.sh/helm/v4/internal/version.version=$(pinned_version helm.sh/helm/v4)"
  for prefix in k8s.io/component-base/version.git helm.sh/helm/v4/internal/version.kubeClientVersion \
    helm.sh/helm/v4/pkg/chart/common.k8sVersion helm.sh/helm/v4/pkg/chart/v2/lint/rules.k8sVersion; do
    echo "-X ${prefix}Major=1 -X ${prefix}Minor=$minor"
  done
}

build_binaries() {
  build_set kubernetes
  build_set helm
}

# Puts the set's programs that conda-forge has into the directory. Those that are missing afterwards must be compiled.
fetch_prebuilt() { # SET DIRECTORY
  local version package packages=() sum name work=$2/unpacked
  # The checksums are those of this architecture.
  [ "$(uname -m)" = x86_64 ] && command -v micromamba >/dev/null || return 0
  version=$(pinned_version "${MAIN_MODULE[$1]}")
  for package in ${CONDA_PACKAGES[$1]}; do packages+=("$package==${version#v}"); done
  say "fetching ${packages[*]}"
  timeout 300 micromamba create --quiet --yes --no-deps --root-prefix "$work" --prefix "$work/set" \
    --override-channels --channel conda-forge "${packages[@]}" || say "that failed, so they are compiled"
  while read -r sum name; do
    [ -f "$work/set/bin/$name" ] || continue
    if sha256sum --check --status <<<"$sum  $work/set/bin/$name"; then
      install -m 0755 "$work/set/bin/$name" "$2/"
    else
      say "the fetched $name does not have the checksum in tools/prebuilt.sha256, so it is compiled"
    fi
  done <"$LAB_DIR/tools/prebuilt.sha256"
  rm -rf "$work"
}

# One call of Go for many programs keeps the processors busy. A build that was cut short goes on with what is in
# Go's own cache.
compile() { # MODULE DIRECTORY PROGRAM...
  local module=$1 directory=$2
  shift 2
  command -v go >/dev/null || die "the Go toolchain is needed to build ${*##*/} (https://go.dev/dl)"
  say "building ${*##*/}"
  # Without cgo: the programs must start from images that hold nothing else. Without tables for debuggers, which would be
  # stripped anyway, and with fewer garbage collections in the compiler: both save processor time.
  (cd "$LAB_DIR/$module" && CGO_ENABLED=0 GOGC=${GOGC:-400} go build -trimpath -buildvcs=false \
    -gcflags=all=-dwarf=false -ldflags="$(link_flags)" -o "$directory/" "$@")
}

build_set() { # SET
  local directory program missing=()
  if set_is_built "$1"; then return; fi
  directory=$(binaries_directory "$1")
  rm -rf "$directory"
  mkdir -p "$directory"
  fetch_prebuilt "$1" "$directory"
  for program in ${PROGRAMS[$1]}; do
    [ -f "$directory/${program##*/}" ] || missing+=("$program")
  done
  [ ${#missing[@]} = 0 ] || compile tools/kubernetes "$directory" "${missing[@]}"
  [ "$1" != kubernetes ] || compile tools "$directory" "${ADDITIONS[@]}"
  binaries_stamp "$1" >"$directory/.stamp"
}
