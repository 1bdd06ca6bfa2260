# .ci/run needs only a Debian or Ubuntu machine with Rust.
name: ci
on: [push, pull_request]
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: actions/cache@v4
        with:
          path: ~/.cache/holdline
          key: holdline-${{ hashFiles('Cargo.lock', '.ci/rocksdb') }}
      - run: rustup toolchain install stable --profile minimal --component clippy,rustfmt
      - run: .ci/run
