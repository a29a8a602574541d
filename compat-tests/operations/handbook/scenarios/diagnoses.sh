# shellcheck shell=bash
# Stages one problem after the other, and follows the pages that diagnose it. Server 3 leads throughout.

# reload_with SETTING: waits until the setting is in force at all members.
reload_with() {
  local host reloads
  for host in zk1 zk2 zk3; do
    reloads=$(grep -c 'the settings are reloaded' $host.log || true)
    echo "$1" >> $host/etc/zoo.cfg
    ssh $host systemctl reload
    until [ "$(grep -c 'the settings are reloaded' $host.log)" -gt "$reloads" ]; do sleep 0.05; done
  done
}

# set_disk HOST BYTES: the delay and the error of each fsync, as harness/disk.c reads them.
set_disk() { printf '%b' "$2" 1<> "$1/disk-faults"; }
healthy_disk='\0\0\0\0\0\0\0\0' stalled_disk='\xff\xff\xff\xff'

has_stalled() {
  (exec 3<> "/dev/tcp/$1/2181" && echo rprt >&3 && grep -E '"log_wait_ms": ?[0-9]{4}' <&3)
}

for host in zk1 zk2; do
  set_disk $host "$healthy_disk"
  printf '%s\n' "LD_PRELOAD=$DISK_LIBRARY" "FAULT_DISK=$SITE/$host/disk-faults" > $host/default/ferrokeeper
done
# A starved machine must add no slow requests to the staged one.
sed -i 's/clientPort=2181/& slowRequest.thresholdMs=3600000/' "procedures/install set-up-an-ensemble"
follow install set-up-an-ensemble
ferrokeeper ensemble move-leader --to 3
ferrokeeper ensemble --wait 5m
ferrokeeper create --parents /app/config old
ferrokeeper create /app/queue

# A member is frozen until the health check misses it. The earlier events count as older than the page's ten minutes.
sed -i "s/--since 10m/--since $(date +%FT%T.%3N)/" "recorded/tools see-what-happened"
kill -STOP "$(cat zk2/pid)"
until { ferrokeeper ensemble || true; } | grep unreachable; do sleep 0.05; done
kill -CONT "$(cat zk2/pid)"
ferrokeeper ensemble --wait 5m
until ferrokeeper events | grep 'server 2 was paused'; do sleep 0.1; done
record tools see-what-happened

# One write waits for the disk of its member. The quorum needs that disk, because the other follower's stalls for longer.
application zk4 zk1 alice write
reload_with slowRequest.thresholdMs=900
for host in zk1 zk2; do set_disk $host "$stalled_disk"; done
kill -USR1 "$(cat alice.pid)"
until has_stalled zk1; do sleep 0.05; done
set_disk zk1 "$healthy_disk"
until grep 'slow request' zk1.log; do sleep 0.05; done
set_disk zk2 "$healthy_disk"
reload_with slowRequest.thresholdMs=3600000
record tools find-slow-requests
record troubleshooting requests-are-slow
ferrokeeper log-level reset

# A second client polls.
application zk5 zk2 bob poll
record tools find-the-busiest-clients
end_applications alice bob

# A holder keeps its lock, and is evicted.
contenders() { ferrokeeper tree find /locks/orders --ephemeral --long | grep -o '0x[0-9a-f]*'; }
application zk4 zk1 alice lock
until session=$(contenders); do sleep 0.05; done
application zk5 zk2 bob lock
until [ "$(contenders | wc -l)" = 2 ]; do sleep 0.05; done
settle zk1 zk2 zk3
record tools find-who-holds-a-lock
record troubleshooting a-lock-is-stuck
record tools evict-a-stuck-holder

# The next holder is frozen until its session expires.
settle zk1 zk2 zk3
session=$(contenders)
kill -STOP "$(cat bob.pid)"
until ferrokeeper session "$session" --output json | grep -E '"cause": ?"client_frozen"'; do sleep 0.5; done
record troubleshooting why-did-a-session-end
record troubleshooting why-did-a-session-end history

crash zk2
until { ferrokeeper ensemble || true; } | grep '^DEGRADED  2 of 3'; do sleep 0.05; done
record troubleshooting troubleshoot fails
record health check-whether-a-member-may-stop fails

# An application leaks znodes, and stores a large one.
application zk4 zk1 carol leak
head -c 800000 /dev/zero | ferrokeeper create /app/queue/large -
settle zk1 zk3
record alarms large_node
record troubleshooting what-fills-the-tree
[ "$(grep -c /app/queue/ queue.jsonl)" = 12001 ]
[ "$(cli zk1 ls /app)" = "[config]" ]
