# Runs the checks and the tests for each change, and before each release.
name: ci
on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/tools
      - run: .ci/run
      - name: Keep the time of each test
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v4
        with:
          name: test-times
          path: target/nextest/default/junit.xml
