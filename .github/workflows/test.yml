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
      - uses: actions/checkout@v7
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
      - uses: actions/checkout@v7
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
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: compat-tests/run quick workspace/test_cargo.py::test_unit_tests ensemble/faults
      - if: failure()
        uses: ./.github/actions/keep-failures
  # A developer's Mac. compat-tests needs Linux, so this runs the unit tests, the README's quick start, `dev` and the jar.
  macos:
    runs-on: macos-15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: Swatinem/rust-cache@v2
      - run: brew install krb5
      - run: ulimit -Sn 10240 && cargo test --locked --no-fail-fast
      - run: cargo build --locked --release
      - run: echo "$PWD/target/release" >> "$GITHUB_PATH"
      - name: Quick start
        working-directory: ${{ runner.temp }}
        timeout-minutes: 10
        run: |
          ulimit -Sn 256
          ferrokeeper server &
          server=$!
          until ferrokeeper status; do kill -0 "$server"; sleep 1; done
          ferrokeeper create /hello world
          ferrokeeper rm /hello
          ferrokeeper history /hello
          ferrokeeper tree dump /hello --zxid 0x2 | ferrokeeper tree load
          test "$(ferrokeeper get /hello)" = world
          kill "$server"
          wait "$server"
      - name: Kill the leader
        run: |
          ferrokeeper dev --detach
          ferrokeeper bench set --seconds 2
          ferrokeeper dev kill leader
          ferrokeeper create /still-serving
          ferrokeeper dev stop
      - uses: ./.github/actions/java
      - run: mvn --batch-mode -f compat-tests/clients/embedded install
      - run: mvn --batch-mode -f compat-tests/clients/embedded/example test
  oldest-rust:
    needs: rust
    runs-on: ubuntu-24.04
    container: ${{ needs.rust.outputs.oldest }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: cargo check --locked --all-targets --features=sim/testing
