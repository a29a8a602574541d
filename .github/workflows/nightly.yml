name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  rust:
    uses: ./.github/workflows/rust.yml
  release-tier:
    needs: rust
    strategy:
      fail-fast: false
      matrix:
        directories: [workspace, ensemble, packages, clients protocol security operations]
    runs-on: ubuntu-24.04
    container:
      image: ${{ needs.rust.outputs.pinned }}
      options: --privileged --init --sysctl net.ipv6.conf.all.disable_ipv6=0
      volumes: [/tmp]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          fetch-depth: 0 # The upgrade test builds the previous release.
      - uses: ./.github/actions/setup
        with:
          cache-key: ${{ strategy.job-index }}
      - run: compat-tests/run release ${{ matrix.directories }}
      - if: failure()
        uses: ./.github/actions/keep-failures
  # The release tier builds the Dockerfile on a stand-in. This job builds it on the official Rust image.
  compose:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: docker compose -f docker/compose.yaml up --wait
      - run: docker compose -f docker/compose.yaml exec -T zoo1 ferrokeeper ensemble --wait 5m
      - run: docker compose -f docker/compose.yaml exec -T zoo1 zkCli.sh create /hello world
      - run: curl --fail --location --output /dev/null http://127.0.0.1:8080/
      - run: docker build -f docker/Dockerfile --target packages --output target/packages .
      - run: sudo apt-get install ./target/packages/ferrokeeper_*.deb && ferrokeeper --version
      - uses: actions/upload-artifact@v7
        with:
          name: rpm-${{ matrix.runner }}
          path: target/packages/*.rpm
      - if: failure()
        run: docker compose -f docker/compose.yaml logs
  # The tests install the RPM on Debian. This job installs it on a rebuild of RHEL, with systemd but without SELinux.
  almalinux:
    needs: compose
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: rpm-${{ matrix.runner }}
      - run: docker run --detach --name alma --privileged --volume "$PWD:/packages:ro" almalinux/9-init
      - name: Install, serve, back up, reinstall and remove
        timeout-minutes: 20
        run: |
          docker exec --interactive alma tee /steps << 'END'
          until systemctl start basic.target; do sleep 1; done
          dnf install -y /packages/*.rpm
          rpm --verify ferrokeeper
          test "$(systemctl is-active ferrokeeper)" = inactive
          systemctl enable --now ferrokeeper
          ferrokeeper create /hello world
          echo BACKUP_OPTIONS=/etc/ferrokeeper/zoo.cfg >> /etc/default/ferrokeeper-backup
          systemctl start ferrokeeper-backup
          /usr/share/ferrokeeper/bin/zkCleanup.sh --config /etc/ferrokeeper -n 3
          dnf reinstall -y /packages/*.rpm
          grep ^BACKUP_OPTIONS /etc/default/ferrokeeper-backup
          test "$(ferrokeeper get /hello)" = world
          dnf remove -y ferrokeeper
          test "$(systemctl is-active ferrokeeper)" = inactive
          ls /var/lib/ferrokeeper/version-2/log.*
          END
          docker exec alma bash -ex /steps
      - if: failure()
        run: docker exec alma journalctl --no-pager
  explore:
    needs: rust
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
      - run: micromamba create --yes --prefix /opt/deny --channel conda-forge cargo-deny
      - run: PATH=$PATH:/opt/deny/bin compat-tests/explore 180
      - if: failure()
        uses: ./.github/actions/keep-failures
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: fuzz-inputs
          path: target/fuzz
