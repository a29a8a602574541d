# shellcheck shell=bash
follow operations set-up-an-ensemble
follow operations standby-site
expect_voters 1 2 3
cli zk1 create /app data
settle zk{1..6}

crash zk1 zk2 zk3
follow recovery fail-over-to-the-standby-site
expect_voters 4 5 6
expect_value /app data zk4 zk5 zk6
