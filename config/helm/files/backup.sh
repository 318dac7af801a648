#!/bin/sh
# Usage: backup.sh STATEFULSET DIRECTORY KEEP
# Writes an archive of the cluster from the first pod that can, and keeps the newest KEEP archives.
set -eu
umask 027
name="$1" keep="$3"
cd "$2"
rm -f new.partial new.log
for pod in $(kubectl get pods --selector "app=$name" --output name); do
    if kubectl exec "$pod" --container brokerd -- brokerctl data export - >new.partial 2>new.log; then
        # kubectl can lose the end of a stream without an error.
        if grep -q "^wrote $(wc -c <new.partial) bytes" new.log; then
            cat new.log
            sync
            mv new.partial "$(date -u +%Y-%m-%dT%H%M%SZ).brokerd"
            rm new.log
            printf '%s\n' ./*Z.brokerd | sort -r | tail -n "+$((keep + 1))" | xargs -r rm --
            exit
        fi
        echo "the archive has arrived incomplete" >>new.log
    fi
    echo "$pod: $(cat new.log)" >&2
done
rm -f new.partial new.log
echo "no backup was made" >&2
exit 1
