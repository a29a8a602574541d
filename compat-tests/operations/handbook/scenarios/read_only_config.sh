# shellcheck shell=bash
# Beside a read-only zoo.cfg, the present list of members is in dataDir. The list in zoo.cfg is outdated here.
export READ_ONLY_CONFIG=1
follow install set-up-an-ensemble
cli zk1 create /app data

# A first reconfiguration leaves a list that the added member must not keep.
ferrokeeper ensemble remove 2
ssh zk2 systemctl stop
prepare 4
follow change-members add-a-member
expect_voters 1 3 4

# The leader is not in the zoo.cfg that the replacement gets.
ferrokeeper ensemble move-leader --to 4
crash zk3
wipe zk3
prepare 3
fails grep zk4 zk3/etc/zoo.cfg
grep zk4 zk3/data/members.dynamic.*
follow change-members replace-a-member
expect_value /app data zk1 zk3 zk4

# The list in force dies with the disk, and zoo.cfg is still outdated. zk2 is no member any more.
crash zk3
rm -r zk3/data/*
follow replace-disk give-a-member-a-new-disk decide
# shellcheck disable=SC2034 # The procedure reads it.
user=root
follow replace-disk give-a-member-a-new-disk prepare
follow replace-disk give-a-member-a-new-disk join
grep zk4 zk3/data/members.dynamic.*
follow replace-disk give-a-member-a-new-disk start
expect_value /app data zk1 zk3 zk4
