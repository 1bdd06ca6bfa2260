# Runs .ci/run for a branch: the linters, `make test` and one part of `make verify`. A release runs everything.
name: ci
on:
  push:
    branches: ["**"]
  pull_request:
  # The release workflow runs this one for a tag.
  workflow_call:
    inputs:
      targets:
        description: The targets for make
        type: string
        required: true
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    env:
      HOLDLINE_CACHE: /var/tmp/holdline
      # With this variable, unreachable advisories are an error.
      ADVISORY_DB: https://github.com/RustSec/advisory-db
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The linters and the upgrade test need the commit of a release.
          fetch-depth: 0
      - uses: actions/cache@v6
        with:
          path: /var/tmp/holdline
          key: holdline-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/rocksdb') }}
      - run: rustup toolchain install stable --profile minimal --component clippy,rustfmt
      # With micromamba, RocksDB, cargo-nextest and cargo-deny are fetched instead of compiled.
      - uses: mamba-org/setup-micromamba@v3
      # The tests that create network namespaces need root.
      - run: |
          read -ra targets <<<"$TARGETS"
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run "${targets[@]}"
        env:
          TARGETS: ${{ inputs.targets }}
      - name: Let the cache action read the cache
        run: sudo chown -R "$USER" "$HOLDLINE_CACHE"
