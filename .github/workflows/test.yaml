# Runs .ci/run on every push and pull request. release.yaml calls it for a tag.
name: test

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ubuntu-24.04
    container:
      image: golang:1.26-bookworm # the guest is made from Debian 12's packages
      # Tests mount file systems, lock memory and leave orphans to an init. The volume on /tmp
      # replaces the container's overlay with a file system that has direct and asynchronous I/O.
      options: --privileged --init --ulimit memlock=-1 --shm-size 4g --volume /tmp
    timeout-minutes: 85 # .ci/run ends itself after 80
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the upgrade tests build the last release
          persist-credentials: false
      - name: Test
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE" # owned by the runner's user
          .ci/run
