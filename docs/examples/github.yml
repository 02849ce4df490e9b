# .github/workflows/deploy.yml
name: deploy
on:
  push:
    branches: [main]
concurrency: deploy
permissions: { contents: read, packages: write }
jobs:
  deploy:
    # A runner with the language's tools, in a network with the admin API.
    runs-on: self-hosted
    steps:
      - uses: actions/checkout@v4
      - name: Install weft
        env:
          WEFT_ARCHIVE: ${{ vars.WEFT_ARCHIVE }}
        run: |
          curl -fsSL "$WEFT_ARCHIVE" | tar -xz --strip-components 1 -C "$RUNNER_TEMP"
          echo "$RUNNER_TEMP/bin" >> "$GITHUB_PATH"
      - name: Build and test
        run: |
          weft build
          weft test
      - name: Push and deploy
        env:
          REPOSITORY: ${{ vars.REPOSITORY }}
          WEFT_REGISTRY_USER: ${{ github.actor }}
          WEFT_REGISTRY_PASSWORD: ${{ github.token }}
          WEFT_SERVER: ${{ vars.WEFT_SERVER }}
          WEFT_TOKEN: ${{ secrets.WEFT_TOKEN }}
        run: |
          api=$(weft push build/api.wasm --to "oci://$REPOSITORY/api:$GITHUB_SHA")
          weft deploy app.yaml --set "actors.api.component=$api" --set "version=$GITHUB_SHA"
