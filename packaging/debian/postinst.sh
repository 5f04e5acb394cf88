#!/bin/sh
# Creates the user and the data directory. It neither starts nor restarts the broker: a new one may have to join a
# cluster first, and the brokers of a cluster must restart one after the other.
set -e

if [ "$1" = configure ]; then
  adduser --quiet --system --group --home /var/lib/millrace --no-create-home millrace
  if [ ! -e /var/lib/millrace ]; then
    install -d -o millrace -g millrace -m 0750 /var/lib/millrace
  fi
  if [ -d /run/systemd/system ]; then
    systemctl --system daemon-reload >/dev/null || true
  fi
  if [ -z "$2" ]; then
    echo "Millrace: edit /etc/millrace/millrace.toml, then run: systemctl enable --now millrace"
  else
    echo "Millrace: a running broker keeps the previous version until it is restarted."
  fi
fi
