# shellcheck shell=bash
follow install set-up-an-ensemble
cli zk1 create /app data
follow install set-up-an-ensemble protect
expect_value /app data zk1 zk2 zk3

# Two members lose their volumes while the third is down. They must not take themselves for a new ensemble.
crash zk1 zk2 zk3
for host in zk2 zk3; do
  rm -r "$host"/data/{ferrokeeper,version-2}
  ssh "$host" systemctl start
  until grep 'no local data.*not voting until synchronised' "$host.log"; do sleep 0.1; done
done
