# Names, places and addresses of the lab, and the few functions that every part uses.
# shellcheck shell=bash disable=SC2034

# Several labs can run side by side. All but the first have their number in their names.
case ${ANNULUS_LAB_NUMBER:-1} in
  1) SUFFIX='' ;;
  [2-9]) SUFFIX=$ANNULUS_LAB_NUMBER ;;
  *) echo "lab: ANNULUS_LAB_NUMBER must be from 1 to 9, not '$ANNULUS_LAB_NUMBER'" >&2 && exit 2 ;;
esac
NAME=annulus-lab$SUFFIX # network namespaces and cgroups carry it
CACHE=${ANNULUS_CACHE:-$HOME/.cache/annulus}/kubernetes

# Where certificates, disks and logs of a running cluster are: where it was started. Otherwise on the disk; in memory
# where less than a quarter of the disk is free, for there the storage nodes would rightly take no copies.
state_dir() {
  local on_disk=/var/tmp/$NAME in_memory=/dev/shm/$NAME place avail size
  for place in "$on_disk" "$in_memory"; do
    if [ -f "$place/.annulus-lab" ]; then
      echo "$place"
      return
    fi
  done
  read -r avail size < <(df --output=avail,size -k /var/tmp | tail -n 1)
  if [ $((avail * 4)) -lt "$size" ] && [ "$(df --output=avail -k /dev/shm | tail -n 1)" -gt 8000000 ]; then
    echo "$in_memory"
  else
    echo "$on_disk"
  fi
}
if [ -n "${ANNULUS_LAB_STATE:-}" ]; then STATE=${ANNULUS_LAB_STATE%/}$SUFFIX; else STATE=$(state_dir); fi

# The nodes' network is 10.250.0.0/16 (node n is 10.250.n.1), pods of node n are in 10.244.n.0/24.
CONTROL_PLANE_IP=10.250.0.1
API_PORT=6443
SERVICE_RANGE=10.96.0.0/16
API_SERVICE_IP=10.96.0.1
DNS_SERVICE_IP=10.96.0.10
POD_RANGE=10.244.0.0/16

MAX_NODES=9

say() { echo "lab: $*"; }
die() {
  echo "lab: $*" >&2
  exit 1
}

# Prints a line for each daemon that has ended by itself, with the last line of its log.
ended_daemons() {
  local file log
  for file in "$STATE"/n?/run/*.pid; do
    [ -f "$file" ] && [ ! -d "/proc/$(cat "$file")" ] || continue
    log=${file%/run/*}/log/$(basename "$file" .pid).log
    printf '\n  ended, says %s: %s' "${log#"$STATE"/}" "$(tail -n 1 "$log")"
  done
}

# await WHAT SECONDS COMMAND...: repeat COMMAND until it succeeds.
await() {
  local what=$1 deadline=$((SECONDS + $2))
  shift 2
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $deadline ] || die "gave up waiting for $what; the logs are in $STATE/n*/log$(ended_daemons)"
    sleep 0.1
  done
}

# in_parallel FUNCTION ARGUMENT...: FUNCTION once per argument, all at once. Not to be called in a
# condition: bash ignores `set -e` there, and a step that failed would pass for done.
in_parallel() {
  local function=$1 argument pid failed='' pids=()
  shift
  for argument in "$@"; do
    "$function" "$argument" &
    pids+=($!)
  done
  for pid in "${pids[@]}"; do wait "$pid" || failed=yes; done
  [ -z "$failed" ] || die "$function failed; the logs are in $STATE/n*/log"
}

# locked COMMAND...: one `up` or `down` of this lab at a time. Daemons must not inherit descriptor 9.
locked() {
  mkdir -p "$CACHE"
  exec 9>"$CACHE/lab$SUFFIX.lock"
  flock -n 9 || die "another 'lab up' or 'lab down' is running"
  "$@"
}

# in_turn COMMAND...: for what all labs of this machine share; waits for the others. Daemons must not inherit descriptor 8.
in_turn() {
  {
    flock 8
    "$@"
  } 8>/run/annulus-labs.lock
}
