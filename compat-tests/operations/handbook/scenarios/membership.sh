# shellcheck shell=bash
# Begins with the usual zoo.cfg of ZooKeeper.
sed -i -E 's/(reconfigEnabled|standaloneEnabled)=\w+//g; s/"Digest.*//' "procedures/operations set-up-an-ensemble"
follow operations set-up-an-ensemble
cli zk1 create /app data
follow operations enable-reconfiguration
follow operations rolling-restart

record operations add-a-member
expect_voters 1 2 3 4
expect_value /app data zk4
record operations remove-a-member
expect_voters 1 2 3

crash zk3
rm -r zk3/etc/* zk3/data/*
follow operations replace-a-member
expect_value /app data zk3
