# shellcheck shell=bash
# shellcheck disable=SC2154 # site.sh sets `kind`.
set_up
cli zk1 create /solr old
settle zk1 zk2 zk3
record manual-backups back-up-over-the-network

cli zk1 create -p /kafka/brokers/1 broker
# The time has whole seconds.
sleep 1
when=$(date +%FT%T)
sleep 1
cli zk1 deleteall /kafka
cli zk1 set /solr new
settle zk1 zk2 zk3
record restore-subtree restore-a-subtree
expect_value /kafka/brokers/1 broker zk1
expect_value /solr new zk1
# Only now does the backup learn of the subtree.
settle zk1 zk2 zk3
ferrokeeper backup /var/backups/ferrokeeper
ferrokeeper tree dump /kafka --from /var/backups/ferrokeeper --time "$when" | grep /kafka/brokers/1

expect_value /solr new zk2 zk3
ferrokeeper backup /var/backups/ferrokeeper
cli zk1 set /solr ruined
record restore-backup restore-an-ensemble
follow lost-quorum continue-from-a-survivor
expect_value /solr new zk1 zk2 zk3
[ "$kind" != flags ] || expect_value /expiring data zk1 zk2 zk3
