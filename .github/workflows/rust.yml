# Tells the other workflows which Rust images to use. docker/Dockerfile pins the compiler, and Cargo.toml names the oldest.
name: Rust
on:
  workflow_call:
    outputs:
      pinned:
        value: ${{ jobs.read.outputs.pinned }}
      oldest:
        value: ${{ jobs.read.outputs.oldest }}
permissions:
  contents: read
jobs:
  read:
    runs-on: ubuntu-24.04
    outputs:
      pinned: ${{ steps.images.outputs.pinned }}
      oldest: ${{ steps.images.outputs.oldest }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: images
        run: .ci/rust-images >> "$GITHUB_OUTPUT"
