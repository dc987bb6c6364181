#!/usr/bin/env bash
# Builds what a release consists of into dist/: an archive for each platform, a .deb and an .rpm for Linux, and SHA256SUMS.
#   PLATFORMS  what to build for, such as "linux/amd64 darwin/arm64"
#   FORMATS    some of "tar.gz deb rpm"
#   DIST       another directory for the results
set -euo pipefail
cd "$(dirname "$0")/.."
root=$PWD
platforms=${PLATFORMS:-linux/amd64 linux/arm64 darwin/amd64 darwin/arm64}
formats=${FORMATS:-tar.gz deb rpm}
dist=${DIST:-dist}
version=$(sed -n 's/^const Version = "\(.*\)"$/\1/p' resp/server/config/version.go)
programs=(./cmd/redoubt-server ./cmd/redoubt-cluster)
nfpm_version=v2.49.1
nfpm=$root/bin/nfpm-$nfpm_version/nfpm
export CGO_ENABLED=0 COPYFILE_DISABLE=1 # the latter keeps macOS' attributes out of archives
umask 022

for platform in $platforms; do
  [[ $platform =~ ^(linux|darwin)/(amd64|arm64)$ ]] ||
    { echo "PLATFORMS: $platform is not linux/ or darwin/ with amd64 or arm64" >&2; exit 2; }
done
for format in $formats; do
  [[ $format =~ ^(tar\.gz|deb|rpm)$ ]] || { echo "FORMATS: $format is not tar.gz, deb or rpm" >&2; exit 2; }
done

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
files=$work/files
mkdir -p "$dist" "$work/out" "$work/scripts" "$files"/{bin,completion,doc,etc,man,systemd}
dist=$(cd "$dist" && pwd)

# What is the same on all platforms.
cp deploy/package/*.sh "$work/scripts"
cp deploy/package/*.conf "$files/etc"
cp deploy/package/redoubt.service "$files/systemd"
sed -e 's,^Description=.*,& %i,' -e 's,/redoubt\.conf,/%i.conf,' -e 's,redoubt/default,redoubt/%i,' \
  deploy/package/redoubt.service >"$files/systemd/redoubt@.service"
go build -trimpath -o "$work/" ./cmd/redoubt-cluster
for shell in bash fish zsh; do "$work/redoubt-cluster" completion "$shell" >"$files/completion/$shell"; done
go run -trimpath ./cmd/redoubt-cluster/manual >"$files/man/redoubt-cluster.1"
cp deploy/package/redoubt-server.1 "$files/man"
gzip -9n "$files"/man/*
cp -R README.md CHANGELOG.md docs "$files/doc"
cp -R deploy "$files/doc"
rm -r "$files"/doc/deploy/{docker,package} # these need the source
find "$files/doc" -name '*.go' -delete
# The programs contain Go's library and other modules, whose licences ask to be passed on.
{
  cat LICENSE
  printf '\n\n==== Go\n\n'
  cat "$(go env GOROOT)/LICENSE"
  go list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}}@{{.Version}} {{.Dir}}{{end}}{{end}}' "${programs[@]}" | sort -u |
    while read -r module directory; do
      printf '\n\n==== %s\n\n' "$module"
      find "$directory" -maxdepth 1 -type f \( -iname 'licen[cs]e*' -o -iname 'copying*' -o -iname 'notice*' \) -exec cat {} +
    done
} >"$files/doc/copyright"

for platform in $platforms; do
  os=${platform%/*} arch=${platform#*/}
  GOOS=$os GOARCH=$arch go build -trimpath -ldflags='-s -w' -o "$files/bin/" "${programs[@]}"
  for format in $formats; do
    case $os/$format in
    */tar.gz)
      name=redoubt-$version-$os-$arch
      cp -R "$files" "$work/$name"
      [ "$os" = linux ] || rm -r "${work:?}/$name"/{etc,systemd}
      tar -C "$work" --owner=0 --group=0 --numeric-owner -czf "$work/out/$name.tar.gz" "$name"
      rm -r "${work:?}/$name"
      ;;
    linux/*)
      [ -x "$nfpm" ] || GOBIN=${nfpm%/*} go install "github.com/goreleaser/nfpm/v2/cmd/nfpm@$nfpm_version"
      (cd "$files" && VERSION=$version ARCH=$arch "$nfpm" package \
        --config "$root/deploy/package/nfpm.yaml" --packager "$format" --target "$work/out" >/dev/null)
      ;;
    esac
  done
done

cd "$work/out"
built=(redoubt*)
[ -e "${built[0]}" ] || { echo "there are no such FORMATS for these PLATFORMS" >&2; exit 2; }
if command -v sha256sum >/dev/null; then sha256sum "${built[@]}"; else shasum -a 256 "${built[@]}"; fi >SHA256SUMS
mv ./* "$dist"
cat "$dist/SHA256SUMS"
