#!/usr/bin/env bash
# The tests of the server's library. Arguments go to the test program: `compat-tests/unit/run.sh zab::`.
#
# Optimising them takes three times as long as running them unoptimised. So the library alone is compiled as for debugging,
# with its assertions and with checks for overflow; all other crates are those of the release.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
settings=()
for setting in opt-level=0 codegen-units=256 incremental=true debug-assertions=true overflow-checks=true; do
  settings+=(--config "profile.release.package.ferrokeeper-server.$setting")
done
cargo test --release --locked "${settings[@]}" -p ferrokeeper-server --lib --features sim -- "$@"
