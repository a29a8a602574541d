# shellcheck shell=bash
# shellcheck disable=SC2154 # site.sh sets `kind` and `port`.
set_up
cli zk1 create /app data
expect_voters 1 2 3

cat zk{1,2,3}/pid > pids
# A file may lack its final line break.
truncate --size=-1 zk1/etc/zoo.cfg
follow operations reload-settings
until [ "$(ferrokeeper events | grep -c 'maxClientCnxns is now 200')" = 3 ]; do sleep 0.05; done
record operations reload-settings events
follow operations rolling-restart
cat zk{1,2,3}/pid >> pids
# This only checks the commands on each kind of site. packages/test_install.py installs real packages.
install_on() { ssh "$1" systemctl restart; }
export file=new
follow install upgrade
[ "$(sort -u pids zk{1,2,3}/pid | wc -l)" = 9 ]

follow operations change-the-leader
ferrokeeper ensemble --wait 5m
ferrokeeper status "zk2:$port" | grep leader
follow operations drain-a-member
ferrokeeper status "zk2:$port" | grep follower
follow operations rebalance-clients
expect_value /app data zk1 zk2 zk3

# The rest is for the pages' output.
[ "$kind" = open ] || return 0
# The page shows the drain of a follower that has clients.
for name in alice bob; do application zk4 zk2,zk1 $name watch; done
record operations drain-a-member
end_applications alice bob

record monitoring health-check
follow monitoring health-check json > health.json
grep '"healthy"' health.json
follow monitoring logs
