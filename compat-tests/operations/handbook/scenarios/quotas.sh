# shellcheck shell=bash
# Sets quotas on an open ensemble whose tree is the same in every run.
follow install set-up-an-ensemble
follow security secure-a-running-ensemble
for path in /orders/{config,locks/a,locks/b} /billing/config; do
  head -c 2000 /dev/zero | ferrokeeper create --parents "$path" -
done
settle zk1 zk2 zk3
record quotas set-quotas
