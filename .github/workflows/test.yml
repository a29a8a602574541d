name: Test
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  # The steps of .ci/run, side by side.
  gate:
    strategy:
      fail-fast: false
      matrix:
        tier: [style, standard, quick]
    runs-on: ubuntu-24.04
    # The tests install Debian 12's packages, create namespaces and start a Docker engine.
    container:
      image: rust:1.95.0-bookworm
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
  extended:
    strategy:
      fail-fast: false
      matrix:
        directories: [workspace qualification, ensemble, operations, clients protocol, security packages]
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95.0-bookworm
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
  oldest-rust:
    runs-on: ubuntu-24.04
    container: rust:1.91.0-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: cargo check --locked --all-targets --features=sim/testing
