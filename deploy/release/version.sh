#!/usr/bin/env bash
# Prints the version of what `make release` builds from this folder, such as v1.2.3.
set -euo pipefail
cd "$(dirname "$0")/../.."

number=$(sed -n 's/^const Number = "\(.*\)"$/\1/p' server/version/version.go)
# Git is not asked whether this is a repository, because it would find one that contains this folder.
if [ ! -e .git ]; then
  echo "v$number"
  exit
fi

# The tag's. Without one it sorts after the release before, and before the release that this source becomes.
tag=$(git describe --tags --exact-match --match 'v[0-9]*' 2>/dev/null) || tag=$(TZ=UTC git log -1 --date=format-local:%Y%m%d%H%M%S --format="v$number-%cd-%h" --abbrev=12)
if [ "${tag%%-*}" != "v$number" ]; then
  echo "make release: the tag is $tag, but the source is $number: change Number in server/version, and run its tests" >&2
  exit 1
fi
[ -z "$(git status --porcelain)" ] || tag=$tag+dirty
echo "$tag"
