# shellcheck shell=bash
# shellcheck disable=SC2154 # site.sh sets `kind` and `port`.
set_up
cli zk1 create /app data
expect_voters 1 2 3

cat zk{1,2,3}/pid > pids
# A file may lack its final line break.
truncate --size=-1 zk1/etc/zoo.cfg
follow reload-settings reload-the-settings
until [ "$(ferrokeeper events | grep -c 'maxClientCnxns is now 200')" = 3 ]; do sleep 0.05; done
record reload-settings reload-the-settings events
follow rolling-restart do-a-rolling-restart
cat zk{1,2,3}/pid >> pids
# This only checks the commands on each kind of site. packages/test_install.py installs real packages.
install_on() { ssh "$1" systemctl restart; }
export file=new
follow upgrade upgrade-an-ensemble
ferrokeeper restore backup-before-upgrade --verify
[ "$(sort -u pids zk{1,2,3}/pid | wc -l)" = 9 ]

follow move-clients change-the-leader
ferrokeeper ensemble --wait 5m
ferrokeeper status "zk2:$port" | grep leader
follow move-clients drain-a-member
ferrokeeper status "zk2:$port" | grep follower
follow move-clients rebalance-clients
expect_value /app data zk1 zk2 zk3

# The rest is for the pages' output.
[ "$kind" = open ] || return 0
# The page shows the drain of a follower that has clients.
for name in alice bob; do application zk4 zk2,zk1 $name watch; done
record move-clients drain-a-member
end_applications alice bob

record health run-the-health-check
follow health run-the-health-check json > health.json
grep '"healthy"' health.json
follow monitoring read-the-logs
