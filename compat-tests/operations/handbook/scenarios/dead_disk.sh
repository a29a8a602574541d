# shellcheck shell=bash
set_up
cli zk1 create /app data

lose_disk first zk3/data/*
fails ssh zk3 ferrokeeper config check /etc/ferrokeeper/zoo.cfg
follow replace-disk give-a-member-a-new-disk prepare
record replace-disk give-a-member-a-new-disk join
follow replace-disk give-a-member-a-new-disk start
expect_value /app first zk1 zk2 zk3

# The steps that need no other member with Ferrokeeper.
lose_disk second zk3/data/*
follow replace-disk give-a-member-a-new-disk prepare
follow replace-disk the-ensemble-has-java-members
follow replace-disk give-a-member-a-new-disk start
expect_value /app second zk1 zk2 zk3
