// Pins nfpm, with which `build` makes the packages. To update: go get -tool github.com/goreleaser/nfpm/v2/cmd/nfpm@latest
module package

go 1.27
