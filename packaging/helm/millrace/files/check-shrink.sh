#!/bin/bash
# Fails if an upgrade to REPLICAS pods would stop a broker that is still a member of the cluster.
# FIRST_REMOVED is the DNS name of the first pod beyond that number. The arguments are flags of `millrace cluster`.
set -euo pipefail

refuse() {
  echo "$1" | tee /dev/termination-log
  exit 1
}

if status=$(millrace cluster status --timeout 15 "$@"); then
  members=$(awk -v replicas="$REPLICAS" '
    $1 == "BROKER" { in_table = 1; next }
    !NF { in_table = 0 }
    in_table && $1 >= replicas { printf " %s", $1 }
  ' <<<"$status")
  if [[ -n $members ]]; then
    refuse "These brokers are still members:$members. First run: millrace cluster decommission$members"
  fi
# An upgrade that does not shrink must pass while the cluster is down, since it may be the repair.
elif [[ $SHRINKS == true ]] || getent hosts "$FIRST_REMOVED" >/dev/null; then
  refuse "The cluster does not answer, so it is unknown whether the brokers from $REPLICAS on are decommissioned."
fi
echo "No member of the cluster loses its pod."
