# NetworkPolicies, which the bridge plugin ignores. They are enforced only on request: the rules take time with each new
# connection, also in scenarios that measure.
# shellcheck shell=bash

set_policies() { # on|off
  local nodes
  need_cluster
  mapfile -t nodes < <(node_numbers)
  case $1 in
    on) in_parallel enforce_policies "${nodes[@]}" ;;
    off) in_parallel ignore_policies "${nodes[@]}" ;;
    *) die "policies on or off?" ;;
  esac
}

enforce_policies() { # N
  stop "$1" network-policies
  # Packets between two pods of one node pass the rules, too.
  inside "$1" sysctl -qw net.bridge.bridge-nf-call-iptables=1
  start "$1" network-policies "$(binaries_directory kubernetes)/network-policies" \
    --kubeconfig="$STATE/pki/admin.kubeconfig" --hostname-override="node$1" --service-cluster-ip-range="$SERVICE_RANGE"
}

ignore_policies() { # N
  local chain
  stop "$1" network-policies
  for chain in INPUT FORWARD OUTPUT; do inside "$1" iptables --flush "$chain"; done
}

# Drops what a pod sends to this port, and what is sent to its own, between machines and also in connections that stand.
block_port() { # ADDRESS:PORT|none
  local n
  need_cluster
  [[ $1 =~ ^(none|[0-9.]+:[0-9]+)$ ]] || die "block ADDRESS:PORT or none?"
  for n in $(node_numbers); do
    inside "$n" nft 'add table ip blocked; delete table ip blocked'
    [ "$1" = none ] || inside "$n" nft "add table ip blocked
      add chain ip blocked passing { type filter hook forward priority -10; }
      add rule ip blocked passing ip saddr ${1%:*} tcp dport ${1#*:} drop
      add rule ip blocked passing ip daddr ${1%:*} tcp dport ${1#*:} drop"
  done
}
