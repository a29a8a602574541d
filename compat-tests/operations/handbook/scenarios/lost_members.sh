# shellcheck shell=bash
set_up
cli zk1 create /app data
settle zk1 zk2 zk3
follow lost-member empty-a-member
expect_value /app data zk1 zk2 zk3

crash zk3
rm -r zk3/data/{ferrokeeper,version-2}
follow lost-member let-the-member-join-another
expect_value /app data zk1 zk2 zk3

crash zk2 zk3
rm -r zk2/data/{ferrokeeper,version-2}
wipe zk3
prepare 3
record lost-quorum continue-from-a-survivor compare
follow lost-quorum continue-from-a-survivor decide
follow lost-quorum continue-from-a-survivor
expect_value /app data zk1 zk2 zk3
# The replacement machine would start the server after a reboot.
[ -e zk3/systemd/enabled ]

crash zk2 zk3
# shellcheck disable=SC2034 # The procedure reads them.
first=zk1 others='' options="--voters 1"
follow lost-quorum continue-from-a-survivor
expect_voters 1
expect_value /app data zk1
