name: Set up Python, Go and Node.js
description: Installs the versions that the tests require, which are newer than Debian's. Needs micromamba
runs:
  using: composite
  steps:
    # The builds of actions/setup-python need a newer C library than Debian 12 has. Only the interpreter goes on the
    # PATH, because the environment has an `openssl` of its own.
    - run: |
        micromamba create --yes --prefix "$RUNNER_TEMP/python" --channel conda-forge "python=$(cat .python-version)" pip
        ln -sf "$RUNNER_TEMP/python/bin/python3" /usr/local/bin/python3
      shell: bash
    - uses: actions/setup-go@v7
      with:
        go-version-file: docker/package/go.mod # nfpm needs a newer release than the Go client does.
        cache: false
    - uses: actions/setup-node@v7
      with:
        node-version-file: compat-tests/clients/node/package.json
        package-manager-cache: false
