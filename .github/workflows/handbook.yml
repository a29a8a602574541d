# Publishes the handbook. First choose "GitHub Actions" as the source of Pages in the repository's settings.
name: Handbook
on:
  workflow_dispatch:
permissions:
  contents: read
concurrency: pages
jobs:
  build:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: micromamba create --yes --prefix "$RUNNER_TEMP/mdbook" --channel conda-forge mdbook=0.5.2
      - run: '"$RUNNER_TEMP/mdbook/bin/mdbook" build src/handbook'
        env:
          # The page for 404 needs the path of the site.
          MDBOOK_OUTPUT__HTML__SITE_URL: /${{ github.event.repository.name }}/
      - uses: actions/upload-pages-artifact@v5
        with:
          path: target/handbook
  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - id: deploy
        uses: actions/deploy-pages@v5
