# shellcheck shell=bash
# shellcheck disable=SC2034,SC2154 # site.sh and the procedures share these variables.
# The backup job, with rclone, an S3 server, node_exporter and Prometheus. The operator's machine is the job's machine.
# The ensemble loses its data, and then the whole site is lost and restored from the bucket.
endpoint=http://127.0.0.1:8333 region=us-east-1 bucket=my-backups
access_key=access secret_key='se/cret+key' passphrase='correct horse'

# on_s3 COMMAND...: runs rclone on the bucket itself, without the encryption.
on_s3() {
  rclone --config /dev/null --s3-provider Other --s3-endpoint $endpoint --s3-access-key-id $access_key \
    --s3-secret-access-key $secret_key "$@" :s3:$bucket
}

start_s3() {
  mkdir s3
  echo '{"identities": [{"name": "job", "actions": ["Admin"],
    "credentials": [{"accessKey": "'$access_key'", "secretKey": "'$secret_key'"}]}]}' > s3.json
  weed server -dir=s3 -ip=127.0.0.1 -master.volumeSizeLimitMB=16 -master.telemetry=false -volume.port=8380 \
    -s3 -s3.config=s3.json > s3.log 2>&1 &
  until on_s3 mkdir --retries 1 --low-level-retries 1; do
    kill -0 $!
    sleep 0.2
  done
}

start_monitoring() {
  mkdir -p /var/lib/prometheus/node-exporter
  prometheus-node-exporter --collector.disable-defaults --collector.textfile > node-exporter.log 2>&1 &
  echo '{"global": {"scrape_interval": "250ms", "evaluation_interval": "250ms"},
    "rule_files": ["'"$ROOT"'/docker/helm/alerts.yml"],
    "scrape_configs": [
      {"job_name": "node", "static_configs": [{"targets": ["localhost:9100"]}]},
      {"job_name": "zk", "static_configs": [{"targets": ["zk1:7000", "zk2:7000", "zk3:7000"]}]}]}' > prometheus.yml
  prometheus --config.file prometheus.yml --storage.tsdb.path tsdb > prometheus.log 2>&1 &
  until listens localhost 9090 && listens localhost 9100; do sleep 0.1; done
}

# await QUERY: waits until the query has a result.
await() {
  set +x
  until curl -s localhost:9090/api/v1/query --data-urlencode "query=$1" | grep -q '"value"'; do sleep 0.2; done
  set -x
}

# An alert that waits for its duration counts too. test_alerts.py checks the durations.
alert() { echo "ALERTS{alertname=~\"Ferrokeeper($1)\"}"; }

# await_quiet PATTERN: waits until Prometheus has seen the last run, and these alerts are quiet.
await_quiet() {
  await "ferrokeeper_backup_last_success_timestamp_seconds == $(awk '/^ferrokeeper_backup_last/ { print $2 }' $metrics)"
  await "absent($(alert "$1"))"
}

# The job's machine, as the package leaves it.
install_job() {
  rm -rf /var/lib/ferrokeeper-backup /var/lib/prometheus/node-exporter/* journal
  cp "$ROOT/docker/package/default-backup" /etc/default/ferrokeeper-backup
}

metrics=/var/lib/ferrokeeper-backup/ferrokeeper-backup.prom
set_up
for host in zk1 zk2 zk3; do
  echo metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider >> $host/etc/zoo.cfg
  ssh $host systemctl restart
done
ferrokeeper ensemble --wait 5m
{
  echo create /solr
  for number in $(seq 200); do echo "create /solr/$number secret-value"; done
} | ferrokeeper cli -server zk1:2181 --quiet > /dev/null
start_s3
start_monitoring

install_job
record backups set-up-the-job
record backups get-alerted
cp /etc/default/ferrokeeper-backup .
tar -c -f configuration.tar zk{1..3}/{etc,default} zk{1..3}/data/myid
on_s3 cat > objects
[ -s objects ]
fails grep -q secret-value objects

# A restart and an election change nothing.
await 'ferrokeeper:persistent_znodes:max > 200'
for host in zk1 zk2 zk3; do ssh $host systemctl restart; ferrokeeper ensemble --wait 5m; done
cli zk1 set /solr/1 latest
systemctl start ferrokeeper-backup
await_quiet 'Backup.*|ZnodesVanished'
await "absent(max_over_time($(alert 'BackupHistoryChanged|ZnodesVanished')[1h]))"

# All volumes are replaced by empty ones. The job succeeds twice, and both alerts stay.
crash zk1 zk2 zk3
rm -r zk{1..3}/data/{ferrokeeper,version-2}
for host in zk1 zk2 zk3; do ssh $host systemctl start; done
ferrokeeper ensemble --wait 5m
await "$(alert ZnodesVanished)"
for _ in 1 2; do
  systemctl start ferrokeeper-backup
  await_quiet BackupTooOld
  await "$(alert BackupHistoryChanged)"
done
follow backups the-history-has-changed

# The site is lost.
crash zk1 zk2 zk3
for host in zk1 zk2 zk3; do wipe $host; done
install_job
on_s3 lsl | sort > objects-before

record restore-backup restore-from-the-bucket download
tar -x -f configuration.tar
set -- backups/*
[ $# = 2 ]
backup=$1
follow restore-backup restore-from-the-bucket copy
follow restore-backup restore-an-ensemble
follow lost-quorum continue-from-a-survivor
expect_value /solr/1 latest zk1 zk2 zk3
expect_value /solr/200 secret-value zk1 zk2 zk3

# The new job has not succeeded while the bucket refuses it. Then it leaves the old prefixes alone.
sed "s/$access_key\$/wrong/" ferrokeeper-backup > /etc/default/ferrokeeper-backup
fails systemctl start ferrokeeper-backup
follow backups get-alerted
await "$(alert BackupTooOld)"
cp ferrokeeper-backup /etc/default
systemctl start ferrokeeper-backup
await_quiet BackupTooOld
await "$(alert BackupHistoryChanged)"
[ -z "$(on_s3 lsl | sort | comm -13 - objects-before)" ]
follow backups the-history-has-changed clear
await_quiet 'Backup.*'
