name: Gate

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false

      # The runner already has rustup, a C compiler and Maven. .ci/install needs these too.
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: "25"
      - uses: actions/setup-node@v4
        with:
          node-version: "26"
      - uses: actions/setup-python@v5
        id: python
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install

      # In CI, the gate keeps its build with its tools. Their virtual environments refer to one version of Python.
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/riverrun-ci
            ~/.cargo/registry/cache
            ~/.cargo/registry/index
          key: >-
            gate-${{ steps.python.outputs.python-version }}-${{ hashFiles('rust-toolchain.toml') }}-${{
            hashFiles('Cargo.lock', 'Cargo.toml', '.ci/install', '.ci/*.txt', '.ci/*.xml', 'tests/clients/*.txt') }}
          restore-keys: gate-${{ steps.python.outputs.python-version }}-${{ hashFiles('rust-toolchain.toml') }}-

      # The faults of networks and disks need root, and so do the packages that the gate installs.
      - name: Run the gate
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" bash .ci/run

      - name: Let the cache read what root has written
        run: sudo chown -R "$(id -u):$(id -g)" ~/.cache/riverrun-ci ~/.cargo
