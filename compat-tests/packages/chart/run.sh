#!/usr/bin/env bash
# The Helm chart: what it makes is valid, and its pods are an ensemble that grows and shrinks under load. Kubernetes' own
# API server and controllers judge and run it; its containers run in the Docker engine.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../lib/env.sh"
. "$here/../kazoo/install.sh"
SERVER=ferrokeeper check_server
make_work
for tool in docker busybox openssl; do command -v "$tool" > /dev/null || die "needs $tool"; done

# From conda-forge: Debian has neither Helm nor Kubernetes.
kubernetes="$COMPAT_CACHE/kubernetes"
have_kubernetes() {
  [ -x "$kubernetes/bin/kube-apiserver" ] && return
  command -v micromamba > /dev/null || die "needs micromamba, to install Helm and Kubernetes"
  rm -rf "$kubernetes"
  micromamba create --yes --quiet --prefix "$kubernetes" --channel conda-forge \
    kubernetes-helm kubernetes-server kubernetes-client etcd >&2
}
one_at_a_time have_kubernetes

start_engine
export WORK="$work" IMAGE=ferrokeeper:compat-$$ TOOLS="$kubernetes/bin" DOCKER_BUILDKIT=0 PYTHONDONTWRITEBYTECODE=1
"$project_root/docker/build" "$IMAGE" > "$work/build.log" 2>&1 || { cat "$work/build.log" >&2; die "no image"; }
status=0
PYTHONPATH="$tools/kazoo-$kazoo_version:$here/../containers" "$tools/venv/bin/python" "$here/chart.py" "$@" || status=$?
docker image rm --force "$IMAGE" > /dev/null 2>&1 || true
exit $status
