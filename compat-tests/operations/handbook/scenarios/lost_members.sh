# shellcheck shell=bash
set_up
cli zk1 create /app data
settle zk1 zk2 zk3
follow recovery empty-a-member
expect_value /app data zk1 zk2 zk3

crash zk3
rm -r zk3/data/{ferrokeeper,version-2}
follow recovery lost-member
expect_value /app data zk1 zk2 zk3

crash zk2 zk3
rm -r zk2/data/{ferrokeeper,version-2}
wipe zk3
prepare 3
record recovery lost-quorum compare
follow recovery lost-quorum decide
follow recovery lost-quorum
expect_value /app data zk1 zk2 zk3

crash zk2 zk3
# shellcheck disable=SC2034 # The procedure reads them.
first=zk1 others='' options="--voters 1"
follow recovery lost-quorum
expect_voters 1
expect_value /app data zk1
