# shellcheck shell=bash

# Restores zk1 and zk2 from disk snapshots while zk3 is down, and starts zk3 after a write. Only zk3 has the value "old".
part_histories() {
  local host
  settle zk1 zk2 zk3
  crash zk1 zk2 zk3
  for host in zk1 zk2; do cp -a $host/data $host/snapshot; done
  for host in zk1 zk2 zk3; do ssh $host systemctl start; done
  ferrokeeper ensemble --wait 10m
  cli zk3 set /app old
  settle zk1 zk2 zk3

  crash zk1 zk2 zk3
  for host in zk1 zk2; do
    rm -r $host/data
    mv $host/snapshot $host/data
    ssh $host systemctl start
  done
  until cli zk1 set /app new; do sleep 0.1; done
  : > zk3.log
  ssh zk3 systemctl start
  until grep "alarm foreign_data: .*The histories part in epoch" zk3.log; do sleep 0.1; done
  expect_value /app new zk1 zk2
}

set_up
cli zk1 create /app first

part_histories
record lost-member let-the-member-join-another
expect_value /app new zk1 zk2 zk3

part_histories
follow two-histories choose-a-history decide
# shellcheck disable=SC2034 # The page uses it.
options="--voters 3"
follow two-histories choose-a-history > dry-run
[ "$(grep -o '^  server\..' dry-run)" = "  server.3" ]
follow two-histories choose-a-history decide
follow lost-quorum continue-from-a-survivor
expect_value /app old zk1 zk2 zk3
