#!/bin/sh
# The backup job: backs up an ensemble into a directory, uploads that directory with rclone, and writes metrics for
# node_exporter's textfile collector. See `ferrokeeper help backups`.
#
#   ferrokeeper-backup-job           all of the steps below, and the metrics
#   ferrokeeper-backup-job back-up   runs `ferrokeeper backup`, once a day with --verify
#   ferrokeeper-backup-job upload    makes the bucket's copy equal to the directory
#   ferrokeeper-backup-job history   exits with 20 if the history has changed, until the operator clears that
#
#   BACKUP_DIR       the job's directory, which has the backup in `data`
#   BACKUP_KEEP      the period for --keep; if empty, nothing is deleted
#   BACKUP_OPTIONS   more arguments for `ferrokeeper backup`
#   BACKUP_REMOTE    where rclone uploads to, as REMOTE:PATH; if empty, nothing is uploaded
#
# The Helm chart runs each step in a container of its own. So `upload` needs only rclone and the tools of busybox.
set -eu
export LC_ALL=C
: "${BACKUP_DIR:=/var/lib/ferrokeeper-backup}" "${BACKUP_KEEP:=}" "${BACKUP_OPTIONS:=}" "${BACKUP_REMOTE:=}"
: "${BACKUP_PROGRAM:=ferrokeeper}"
# If `data` is a link, `backup --rotate` renames its target.
data=$(readlink -f "$BACKUP_DIR/data" || echo "$BACKUP_DIR/data")
# `backup --rotate` leaves a file of this name in the backup that it has set aside.
MARKER=HISTORY_CHANGED

fail() {
  echo "error: $*" >&2
  exit 1
}

# A file that is missing or truncated is found by every run, but changed bytes only by reading all files.
back_up() {
  verify=--verify
  [ -z "$(find "$BACKUP_DIR/verified" -mmin -1440 2> /dev/null)" ] || verify=
  # shellcheck disable=SC2086 # These variables have any number of words.
  $BACKUP_PROGRAM backup $BACKUP_OPTIONS "$data" --rotate ${BACKUP_KEEP:+--keep "$BACKUP_KEEP"} $verify || {
    # The cause may be a damaged file, which only --verify replaces.
    rm -f "$BACKUP_DIR/verified"
    exit 1
  }
  [ -z "$verify" ] || touch "$BACKUP_DIR/verified"
}

markers() {
  for marker in "$data".*/"$MARKER" "$data/$MARKER"; do
    [ ! -f "$marker" ] || echo "$marker"
  done
}

check_history() {
  [ -n "$(markers)" ] || return 0
  markers | while read -r marker; do echo "$marker: $(cat "$marker")" >&2; done
  echo "error: the history has changed, so the ensemble may have lost data. When you have checked that, delete the" \
    "files above. See \`ferrokeeper help backups the-history-has-changed\`" >&2
  # rclone uses the codes up to 10.
  exit 20
}

# The bucket has one prefix for each backup, which is named after the backup's id. The upload of one backup keeps
# this order, so that the prefix can be restored wherever the upload is interrupted:
#
#   1. the snapshots and logs that the prefix lacks
#   2. the manifest, once a listing shows that they have arrived
#   3. the deletion of what has expired
upload() {
  [ -n "$BACKUP_REMOTE" ] || return 0
  case $BACKUP_REMOTE in
    *: | */) remote=$BACKUP_REMOTE ;;
    *) remote=$BACKUP_REMOTE/ ;;
  esac

  # The last runs of a backup that was set aside may not have been uploaded yet. A failure fails the job, but must
  # not hold back the current backup. `set -e` has no effect in a function before `||`, so this runs in a new shell.
  failed=
  for old in "$data".*; do
    if [ -f "$old/$MARKER" ] && [ -f "$old/MANIFEST" ]; then
      sh "$0" upload-old "$old" "$remote" || failed=$old
    fi
  done

  upload_backup "$data"
  delete_expired
  [ -z "$failed" ] || fail "the current backup is uploaded, but the old one in $failed is not"
}

# Uploads the backup in the directory $1. Leaves $prefix, and in $work the backup's files and those of the prefix.
upload_backup() {
  # A run of `backup` may replace the manifest meanwhile.
  cp "$1/MANIFEST" "$work"
  # A backup that 0.5.0 has written, and that was set aside at once, has no notes.
  cp "$1/MANIFEST.notes" "$work" 2> /dev/null || awk '$1 == "end" { print "id earlier-" substr($2, 1, 8) }' \
    "$work/MANIFEST" > "$work/MANIFEST.notes"
  files_in "$work/MANIFEST" "$work/MANIFEST.notes" > "$work/files"
  choose_prefix "$1"

  # Also a file that has vanished from the bucket. One that the bucket's manifest vouches for is never overwritten.
  awk 'FILENAME == ARGV[1] { has[$0]; next }
       FILENAME == ARGV[2] { is_listed[$1]; next }
       $4 == "present" && !(($1 " " $2) in has && $1 in is_listed) { print $3 "  " $1 }' \
    "$work/remote" "$work/remote-files" "$work/files" > "$work/checksums"
  # A damaged file must not reach the bucket, where it would pass for an intact one of its size.
  (cd "$1" && sha256sum -c "$work/checksums" 2> /dev/null) | sed -n 's/: OK$//p' > "$work/wanted"
  if [ -s "$work/wanted" ]; then
    rclone copy --files-from "$work/wanted" "$1" "$prefix"
    list_prefix
  fi

  # The next run replaces a file that is missing or damaged, but only in the current backup. An old backup is uploaded as
  # far as it exists.
  missing=$(awk 'FILENAME == ARGV[1] { has[$0]; next } $4 == "present" && !(($1 " " $2) in has) { print $1; exit }' \
    "$work/remote" "$work/files")
  if [ -n "$missing" ] && [ "$1" = "$data" ]; then
    rm -f "$BACKUP_DIR/verified"
    fail "$1/$missing is missing or damaged, or has not arrived in the bucket. Run the job again"
  fi

  for file in MANIFEST MANIFEST.notes; do
    rclone copyto --ignore-times "$work/$file" "$prefix/$file"
  done
  echo "uploaded: $(($(wc -l < "$work/wanted"))) of the files in $1, and the manifest, to the prefix $name"
}

# Prints "NAME BYTES SHA256 STATE" for each file of the manifest $1, with the notes $2: the snapshots, and then the logs
# from the oldest on. The state is present, lost or expired.
files_in() {
  awk 'FILENAME == ARGV[1] { noted[$2, $3] = $1; next }
       $1 == "snapshot" || $1 == "log" {
         print $NF, $(NF - 2), $(NF - 1), (($(NF - 1), $NF) in noted ? noted[$(NF - 1), $NF] : "present")
       }' "$2" "$1"
}

# Chooses the prefix for the backup in $1: the backup's id, unless that prefix has something that this backup never
# had. That happens if the directory was set back to an older copy, or if two hosts run the job on copies of one
# directory. The next choice is ID.2, and so on.
choose_prefix() {
  id=$(awk '$1 == "id" { print $2 }' "$work/MANIFEST.notes")
  [ -n "$id" ] || fail "$1/MANIFEST.notes is damaged. Run the job again"

  name=$id number=1
  read_prefix
  until is_continued; do
    number=$((number + 1))
    name=$id.$number
    read_prefix
  done

  # The job cannot tell whether the ensemble still has the data of those other backups. Nor does it ever delete them.
  if [ ! -s "$work/remote" ] && [ "$1" = "$data" ]; then
    list --dirs-only "$remote" > "$work/prefixes"
    other=$(grep -vx "$name/" "$work/prefixes" | grep '^[0-9]\{8\}T[0-9]\{6\}Z-' | tail -n 1)
    if [ -n "$other" ]; then
      echo "the backup continues in the new prefix $name, beside those of other histories" > "$data/$MARKER"
      echo "warning: $(cat "$data/$MARKER"). See \`ferrokeeper help backups the-history-has-changed\`" >&2
      rclone cat "$remote${other}MANIFEST" > /dev/null ||
        echo "warning: these settings cannot read the prefix $other. Check that the passphrase is the same as before" >&2
    fi
  fi
}

# Lists the prefix $name, and reads its manifest if it has one.
read_prefix() {
  prefix=$remote$name
  list_prefix
  : > "$work/remote-manifest"
  if grep -q '^MANIFEST ' "$work/remote"; then
    rclone cat "$prefix/MANIFEST" > "$work/remote-manifest"
  fi
  files_in "$work/remote-manifest" /dev/null > "$work/remote-files"
}

# Our manifest continues that of the prefix if it lists the latter's last file, and no name has two checksums.
is_continued() {
  awk 'FILENAME == ARGV[1] { checksum[$1] = $3; next }
       { is_known = $1 in checksum; last_is_unknown = !is_known; differs = differs || (is_known && checksum[$1] != $3) }
       END { exit last_is_unknown || differs }' "$work/files" "$work/remote-files"
}

# Writes "NAME BYTES" for each file of the prefix.
list_prefix() {
  list --recursive --files-only --format ps --separator ' ' "$prefix" > "$work/remote"
}

# rclone's exit code 3 means that the directory does not exist yet.
list() {
  status=0
  rclone lsf "$@" 2> "$work/errors" || status=$?
  [ $status -eq 0 ] || [ $status -eq 3 ] || fail "rclone cannot list the bucket: $(cat "$work/errors")"
}

# Deletes the snapshots and logs that the manifest no longer needs, if the oldest snapshot that it does need is there.
# A file that only the directory has lost stays in the bucket until it expires. A file that the manifest does not list
# is deleted only if it is older than that snapshot: a newer one is from an upload before the directory was set back.
delete_expired() {
  awk 'function zxid(file) { sub(/ .*/, "", file); sub(/.*\./, "", file); return sprintf("x%16s", file) }
       FILENAME == ARGV[1] { state[$1] = $4; if ($4 != "expired" && oldest == "") oldest = $1 " " $2; next }
       $0 == oldest { has_oldest = 1 }
       $1 ~ /^version-2\/(snapshot|log)\.[0-9a-f]+$/ && ($1 in state ? state[$1] == "expired" : zxid($1) < zxid(oldest)) {
         expired = expired $1 "\n"
       }
       END { if (has_oldest) printf "%s", expired }' "$work/files" "$work/remote" > "$work/expired"
  if [ -s "$work/expired" ]; then
    rclone delete --files-from "$work/expired" "$prefix"
    echo "deleted: $(($(wc -l < "$work/expired"))) of the files in the prefix $name, because they have expired"
  fi
}

# Replaces the file atomically, because the exporter may read it at any time.
write_metrics() {
  has_changed=0
  [ -z "$(markers)" ] || has_changed=1
  file=$BACKUP_DIR/ferrokeeper-backup.prom
  last_success=$(awk '$1 == "ferrokeeper_backup_last_success_timestamp_seconds" { print $2 }' "$file" 2> /dev/null) || true

  cat > "$file.tmp" << END
# HELP ferrokeeper_backup_last_success_timestamp_seconds Up to which time the last complete run has saved all writes, or 0.
# TYPE ferrokeeper_backup_last_success_timestamp_seconds gauge
ferrokeeper_backup_last_success_timestamp_seconds ${1:-${last_success:-0}}
# HELP ferrokeeper_backup_history_changed 1 if the history has changed, until the operator clears that.
# TYPE ferrokeeper_backup_history_changed gauge
ferrokeeper_backup_history_changed $has_changed
END
  chmod 644 "$file.tmp"
  mv "$file.tmp" "$file"
}

# The metrics are also written before each step, in case that step never ends.
run_all() {
  trap 'rm -rf "$work"; write_metrics' EXIT
  write_metrics
  back_up
  write_metrics
  upload
  # Not the present time, because the files of a stopped member have nothing new, although the ensemble may have.
  write_metrics "$(awk '$1 == "until" { print substr($2, 1, length($2) - 3) }' "$data/MANIFEST")"
}

# Root would leave files that the service's user cannot replace.
check_user() {
  if [ "$(id -u)" = 0 ] && [ -n "$(find "$BACKUP_DIR/." -prune ! -user 0 2> /dev/null)" ]; then
    fail "$BACKUP_DIR belongs to another user. Run the job as that user: \`systemctl start ferrokeeper-backup\`"
  fi
}

# Two uploads at once could put an older manifest over a newer one. Some images and network file systems have no locks.
lock() {
  mkdir -p "$BACKUP_DIR"
  exec 9>> "$BACKUP_DIR/lock"
  flock 9 2> /dev/null || true
}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM
case ${1:-all} in
  all) check_user; lock; run_all ;;
  back-up) back_up ;;
  upload) lock; upload ;;
  upload-old) remote=$3; upload_backup "$2" ;;
  history) check_history ;;
  *) sed -n '2,13s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac
