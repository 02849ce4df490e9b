# .gitlab-ci.yml, for a runner in a network with the admin API.
default:
  # An image with the language's tools.
  image: node:26
  before_script: |
    tools=$(mktemp -d)
    curl -fsSL "$WEFT_ARCHIVE" | tar -xz --strip-components 1 -C "$tools"
    export PATH="$tools/bin:$PATH"

test:
  stage: test
  script: |
    weft build
    weft test
  artifacts:
    paths: [build/*.wasm]

deploy:
  stage: deploy
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
  environment: production
  resource_group: production
  variables:
    WEFT_REGISTRY_USER: $CI_REGISTRY_USER
    WEFT_REGISTRY_PASSWORD: $CI_REGISTRY_PASSWORD
  script: |
    api=$(weft push build/api.wasm --to "oci://$CI_REGISTRY_IMAGE/api:$CI_COMMIT_SHA")
    weft deploy app.yaml --set "actors.api.component=$api" --set "version=$CI_COMMIT_SHA"
