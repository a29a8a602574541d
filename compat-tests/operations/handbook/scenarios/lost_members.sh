# shellcheck shell=bash
follow operations set-up-an-ensemble
cli zk1 create /app data
settle zk1 zk2 zk3
record recovery lost-member
expect_value /app data zk1 zk2 zk3

crash zk2 zk3
rm -r zk{2,3}/data/{ferrokeeper,version-2}
record recovery lost-quorum
expect_value /app data zk1 zk2 zk3

crash zk2 zk3
follow recovery lost-quorum-without-replacements
expect_voters 1
expect_value /app data zk1
