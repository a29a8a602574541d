# shellcheck shell=bash
# shellcheck disable=SC2034 # The procedures read log_dir.
# The log has a directory of its own, which stands for a second disk. Reconfiguration is off.
sed -i 's|reconfigEnabled=true|dataLogDir=/var/lib/ferrokeeper/txlog|' "procedures/install set-up-an-ensemble"
follow install set-up-an-ensemble
cli zk1 create /app data
settle zk1 zk2 zk3

lose_disk first zk3/data/txlog
log_dir=/var/lib/ferrokeeper/txlog
follow replace-disk give-a-member-a-new-disk prepare
follow replace-disk give-a-member-a-new-disk join
follow replace-disk give-a-member-a-new-disk start
expect_value /app first zk1 zk2 zk3

# The disk of dataDir also had the list of members.
cli zk3 create /logged
lose_disk second zk3/data/{myid,ferrokeeper,version-2}
log_dir=/var/lib/ferrokeeper/txlog
sed -i '/^server\./d' zk3/etc/zoo.cfg
echo dynamicConfigFile=/var/lib/ferrokeeper/members.cfg >> zk3/etc/zoo.cfg
follow replace-disk give-a-member-a-new-disk prepare
fails ssh zk3 ferrokeeper ensemble recover /etc/ferrokeeper/zoo.cfg --join zk1 --yes 2> refusal
grep 'members.cfg file is missing' refusal
follow replace-disk the-join-says-that-a-file-is-missing
follow replace-disk give-a-member-a-new-disk join
follow replace-disk give-a-member-a-new-disk start
expect_value /app second zk1 zk2 zk3
