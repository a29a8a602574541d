name: Keep failures
description: Uploads the logs and data that failed tests have left, and the JUnit reports
runs:
  using: composite
  steps:
    # An archive, because an artifact cannot hold sockets or sparse files. The layers of a Docker engine are left out.
    - run: |
        shopt -s nullglob
        tar --create --gzip --sparse --one-file-system --ignore-failed-read --exclude=engine --files-from=/dev/null \
          --file failures.tar.gz /tmp/ferrokeeper-* target/qualification/*/ferrokeeper-soak-* target/compat/*.xml
      shell: bash
    - uses: actions/upload-artifact@v7
      with:
        name: failures-${{ github.job }}-${{ strategy.job-index }}-${{ github.run_attempt }}
        path: failures.tar.gz
        retention-days: 14
