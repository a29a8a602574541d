name: Test
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  rust:
    uses: ./.github/workflows/rust.yml
  # The steps of .ci/run, side by side.
  gate:
    needs: rust
    strategy:
      fail-fast: false
      matrix:
        tier: [style, standard, quick]
    runs-on: ubuntu-24.04
    # The tests install Debian 12's packages, create namespaces and start a Docker engine.
    container:
      image: ${{ needs.rust.outputs.pinned }}
      options: --privileged --init --sysctl net.ipv6.conf.all.disable_ipv6=0
      volumes: [/tmp]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache-key: ${{ matrix.tier }}
      - run: compat-tests/run ${{ matrix.tier }}
      - if: failure()
        uses: ./.github/actions/keep-failures
  extended:
    needs: rust
    strategy:
      fail-fast: false
      matrix:
        directories: [workspace qualification, ensemble, operations, clients protocol, security packages]
    runs-on: ubuntu-24.04
    container:
      image: ${{ needs.rust.outputs.pinned }}
      options: --privileged --init --sysctl net.ipv6.conf.all.disable_ipv6=0
      volumes: [/tmp]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache-key: ${{ strategy.job-index }}
      - run: compat-tests/run extended ${{ matrix.directories }}
      - if: failure()
        uses: ./.github/actions/keep-failures
  # Arm reorders memory accesses that x86-64 keeps in order, and an emulator does not show that.
  arm:
    needs: rust
    runs-on: ubuntu-24.04-arm
    container:
      image: ${{ needs.rust.outputs.pinned }}
      options: --privileged --init --sysctl net.ipv6.conf.all.disable_ipv6=0
      volumes: [/tmp]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: compat-tests/run quick workspace/test_cargo.py::test_unit_tests ensemble/faults
      - if: failure()
        uses: ./.github/actions/keep-failures
  oldest-rust:
    needs: rust
    runs-on: ubuntu-24.04
    container: ${{ needs.rust.outputs.oldest }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: cargo check --locked --all-targets --features=sim/testing
