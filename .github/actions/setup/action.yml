name: Set up
description: Adds to the Rust image what compat-tests/run does not install
runs:
  using: composite
  steps:
    - run: git config --global --add safe.directory "$PWD" && rustup component add clippy rustfmt
      shell: bash
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
