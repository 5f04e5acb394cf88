#!/bin/sh
# A purge keeps the data, which may be the only copy of records, and the user that owns them.
set -e

if [ "$1" = purge ]; then
  rm -f /etc/systemd/system/multi-user.target.wants/millrace.service
  if [ -e /var/lib/millrace ]; then
    echo "Millrace: the data in /var/lib/millrace and the user millrace are kept."
  fi
fi
if [ -d /run/systemd/system ]; then
  systemctl --system daemon-reload >/dev/null || true
fi
