name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  rust:
    uses: ./.github/workflows/rust.yml
  # No job has a cache, so that a release depends on its sources alone.
  build:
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
      - run: git config --global --add safe.directory '*'
      - name: Check that the tag, the version and the changelog agree
        run: |
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -Fx "version: ${GITHUB_REF_NAME#v}" docker/helm/Chart.yaml
          grep -Ex "## ${GITHUB_REF_NAME#v} \([0-9-]{10}\)" src/handbook/changelog.md
      - run: rustup component add llvm-tools rustfmt
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: ./.github/actions/languages
      - run: IMAGE_REPOSITORY=${REGISTRY:?see .github/RELEASING.md}/${GITHUB_REPOSITORY,,} compat-tests/qualify build
        shell: bash
        env:
          REGISTRY: ${{ vars.REGISTRY }}
      - uses: actions/upload-artifact@v7
        with:
          name: candidate
          path: target/qualification/candidate
  part:
    needs: [rust, build]
    strategy:
      fail-fast: false
      matrix:
        part: [workspace, protocol, clients, ensemble, upgrade, endurance, vms, security, operations, packages, chart, reproduce, soak]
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
      - run: git config --global --add safe.directory '*'
      - run: rustup component add clippy llvm-tools rustfmt
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: ./.github/actions/languages
      - uses: actions/download-artifact@v8
        with:
          name: candidate
          path: target/qualification/candidate
      - uses: ./.github/actions/java
      - run: compat-tests/qualify ${{ matrix.part }}
      - if: failure()
        uses: ./.github/actions/keep-failures
      - uses: actions/upload-artifact@v7
        with:
          name: result-${{ matrix.part }}
          path: compat-tests/qualification/results/${{ matrix.part }}.*
  qualified:
    needs: [rust, part]
    runs-on: ubuntu-24.04
    container: ${{ needs.rust.outputs.pinned }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: candidate
          path: target/qualification/candidate
      - uses: actions/download-artifact@v8
        with:
          pattern: result-*
          merge-multiple: true
          path: compat-tests/qualification/results
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: ./.github/actions/languages
      - run: compat-tests/qualify publish
      - uses: actions/upload-artifact@v7
        with:
          name: release-x86-64
          path: target/qualified
  aarch64:
    needs: rust
    runs-on: ubuntu-24.04-arm
    # docker/release needs Debian 12. The runner shares its Docker engine with the container.
    container:
      image: ${{ needs.rust.outputs.pinned }}
      options: --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup component add rustfmt
      - run: .ci/apt-install busybox-static clang docker.io libclang-dev libgssapi-krb5-2
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: ./.github/actions/languages
      - run: docker/release
      - run: tar --extract --file target/packages/*-linux-*.tar.gz --strip-components=1 --directory /opt
      - uses: ./.github/actions/java
      - run: FERROKEEPER=/opt/bin/ferrokeeper compat-tests/run
      - if: failure()
        uses: ./.github/actions/keep-failures
      - uses: actions/upload-artifact@v7
        with:
          name: release-aarch64
          # The release has the chart that was qualified.
          path: |
            target/packages/ferrokeeper*
            !target/packages/*-chart.tgz
  publish:
    needs: [qualified, aarch64]
    runs-on: ubuntu-24.04
    permissions:
      attestations: write
      contents: write
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: release-*
          merge-multiple: true
      - run: sha256sum ferrokeeper* soak.svg testing.md > SHA256SUMS
      - uses: actions/attest-build-provenance@v4
        with:
          subject-checksums: SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag ./*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
  # Pushes the images and the chart from the release's files, so that the registry has what was tested.
  image:
    needs: publish
    runs-on: ubuntu-24.04
    permissions:
      packages: write
    env:
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: release-*
          merge-multiple: true
      - run: docker login "${REGISTRY:?see .github/RELEASING.md}" --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - name: Push both architectures under one tag
        run: |
          version=${GITHUB_REF_NAME#v}
          image=$REGISTRY/${GITHUB_REPOSITORY,,}
          for tag in "$version" "$version-plain"; do
            for machine in x86_64 aarch64; do
              docker load --input "ferrokeeper-$version-image-$machine.tar.gz"
              docker tag "ferrokeeper:$tag" "$image:$tag-$machine"
              docker push "$image:$tag-$machine"
            done
            docker buildx imagetools create --tag "$image:$tag" "$image:$tag"-{x86_64,aarch64}
          done
      - name: Push the chart, whose default is that image
        run: |
          helm registry login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          helm push "ferrokeeper-${GITHUB_REF_NAME#v}-chart.tgz" "oci://$REGISTRY/${GITHUB_REPOSITORY,,}/charts"
        env:
          TOKEN: ${{ github.token }}
