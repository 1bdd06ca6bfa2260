# Runs `make verify`: rustfmt, Clippy, rustdoc, cargo-deny, `make test` and the remaining real-process tests.
name: ci
on:
  push:
    branches: ["**"]
  pull_request:
  # The release workflow runs this one for a tag.
  workflow_call:
permissions:
  contents: read
jobs:
  verify:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    env:
      HOLDLINE_CACHE: /var/tmp/holdline
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/cache@v4
        with:
          path: /var/tmp/holdline
          key: holdline-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/rocksdb') }}
      - run: rustup toolchain install stable --profile minimal --component clippy,rustfmt
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest
      # With micromamba, RocksDB and cargo-deny are fetched instead of compiled.
      - uses: mamba-org/setup-micromamba@v2
      # The tests that create network namespaces need root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run verify
      - name: Let the cache action read the cache
        run: sudo chown -R "$USER" "$HOLDLINE_CACHE"
