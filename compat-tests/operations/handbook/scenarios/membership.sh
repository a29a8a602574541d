# shellcheck shell=bash
# Begins with the usual zoo.cfg of ZooKeeper.
sed -i -E 's/(reconfigEnabled|standaloneEnabled)=\w+//g; s/"Digest.*//' "procedures/install set-up-an-ensemble"
set_up
cli zk1 create /app data
follow change-members enable-reconfiguration
follow rolling-restart do-a-rolling-restart

prepare 4
record change-members add-a-member
expect_voters 1 2 3 4
expect_value /app data zk4
record change-members remove-a-member
expect_voters 1 2 3

crash zk3
wipe zk3
prepare 3
follow change-members replace-a-member
expect_value /app data zk3
