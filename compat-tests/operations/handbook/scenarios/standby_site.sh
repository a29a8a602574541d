# shellcheck shell=bash
# shellcheck disable=SC2154 # site.sh sets `port`.
set_up
prepare 4 5 6
record standby-site set-up-the-standby-site
expect_voters 1 2 3
cli zk1 create /app data
settle zk{1..6}

crash zk1 zk2 zk3
# `recover` refuses while an observer has yet to notice.
for host in zk4 zk5 zk6; do
  while ferrokeeper status "$host:$port"; do sleep 0.05; done
done
follow standby-site fail-over-to-the-standby-site
follow lost-quorum continue-from-a-survivor
expect_voters 4 5 6
expect_value /app data zk4 zk5 zk6

cli zk4 set /app later
follow lost-quorum bring-a-server-back
expect_voters 1 4 5 6
expect_value /app later zk1
