# shellcheck shell=bash
# shellcheck disable=SC2034 # The procedures read these variables.
# The standby site has another client port than the first site, whose member keeps its own in the failback.
follow install set-up-an-ensemble
ports_before=$(client_ports zk1)
prepare 4
ferrokeeper ensemble add 4 zk4 --observer --client-port 2182 --wait 0 > zk4.cfg
start_added 4
ferrokeeper ensemble --wait 5m

crash zk1 zk2 zk3
while ferrokeeper status zk4:2182; do sleep 0.05; done
export FERROKEEPER_SERVER=zk4:2182
first=zk4 others='' options="--voters 4" port=2182
follow lost-quorum continue-from-a-survivor
cli zk4 create /app data

follow lost-quorum bring-a-server-back ports
follow lost-quorum bring-a-server-back
[ "$(client_ports zk1)" = "$ports_before" ]
port=2181
expect_voters 1 4
expect_value /app data zk1
