name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # `.ci/run` needs Debian 12 and root. The version of Rust is fixed, because a newer Clippy may have new warnings.
      image: rust:1.100-bookworm
      # Tests create network and mount namespaces, wait for orphans to disappear, run a browser, and listen on ::1.
      options: --privileged --init --shm-size 2g --sysctl net.ipv6.conf.all.disable_ipv6=0
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # Debian 12 has Node.js 18.
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Install Python, rustfmt and Clippy
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends python3 python3-pip python3-venv
          rustup component add rustfmt clippy
      - name: Let root use Git in the runner's checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Move the container's processes out of its root cgroup, so that tests can make memory cgroups there
        run: |
          mkdir /sys/fs/cgroup/job
          for pid in $(cat /sys/fs/cgroup/cgroup.procs); do echo "$pid" >/sys/fs/cgroup/job/cgroup.procs || true; done
      - run: .ci/run
