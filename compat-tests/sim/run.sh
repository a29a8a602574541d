#!/usr/bin/env bash
# The simulators: every mistake that is made on purpose is noticed, and whole ensembles with bad luck, one from each seed,
# do nothing wrong: with the protocol alone, and with servers as they ship.
# To look at one seed: `cargo run --release --features sim --bin sim -- --help`.
#
#   SIM_SEEDS=4000 SIM_REAL_SEEDS=200 compat-tests/sim/run.sh
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
cargo test --release --locked -p ferrokeeper-server --test seeds --features sim -- --show-output "$@"
