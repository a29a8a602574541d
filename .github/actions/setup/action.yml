name: Set up
description: Adds to the Rust image what every job needs, and restores the build cache
inputs:
  cache-key:
    description: Separates the caches of one job's matrix
    default: ""
runs:
  using: composite
  steps:
    - run: |
        git config --global --add safe.directory "$PWD"
        rustup component add clippy rustfmt
        .ci/apt-install ccache clang libclang-dev
        echo /usr/lib/ccache >> "$GITHUB_PATH"
        echo CCACHE_DIR=/var/cache/ccache >> "$GITHUB_ENV"
      shell: bash
    - uses: mamba-org/setup-micromamba@v3
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    - uses: ./.github/actions/languages
    - uses: ./.github/actions/java
    # This action keeps the dependencies. RocksDB is compiled by a crate of the workspace, so ccache keeps that.
    - uses: Swatinem/rust-cache@v2
      with:
        key: ${{ inputs.cache-key }}
        cache-directories: /var/cache/ccache
        cache-on-failure: true
