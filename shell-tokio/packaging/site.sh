#!/bin/sh
# Builds the documentation site in target/site with mdBook, and checks all links with lychee.
set -eu
cd "$(dirname "$0")/../.."
for program in mdbook lychee; do
  command -v $program > /dev/null || {
    echo "$program is missing. Install both with: cargo install mdbook lychee" >&2
    exit 1
  }
done

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/src"
cp -r core/docs/book.toml core/docs/theme "$work"
cp core/*.md core/docs/*.md core/docs/*.svg core/docs/*.png "$work/src"
# A prefix keeps a page of the architecture apart from a page of the manual with the same name.
for page in core/architecture/*.md; do
  sed -E 's#\]\(([a-z0-9-]+\.md)#](architecture-\1#g' "$page" > "$work/src/architecture-${page##*/}"
done
# Only the project's README keeps that name.
mv "$work/src/README.md" "$work/src/crates.md"
cp testdata/fuzz/README.md "$work/src/fuzzing.md"
cp core/sim/round-trips/README.md "$work/src/round-trips.md"
sed -i 's#/round-trips/README\.md#/round-trips.md#' "$work/src/architecture-testing.md" "$work/src/SUMMARY.md"
cp README.md CHANGELOG.md .github/*.md "$work/src"
sed -i -E -e 's#\]\((core/|\.\./)?README\.md#](crates.md#' -e 's#/fuzz/README\.md#/fuzzing.md#' \
  "$work/src/README.md" "$work/src/ARCHITECTURE.md" "$work/src/SUMMARY.md" "$work/src/CONTRIBUTING.md"
# The list of pages is the sidebar here, and no page.
sed -i '/SUMMARY\.md/d' "$work/src/README.md"
sed -i -E 's#\[([^]]*)\]\(docs/SUMMARY\.md\)#\1#' "$work/src/ARCHITECTURE.md"
cp testdata/terraform/main.tf "$work/src/main.tf.txt"
sed -i 's#\.\./\.\./testdata/terraform/main\.tf#main.tf.txt#' "$work/src/compatibility.md"
for licence in LICENSE-*; do cp "$licence" "$work/src/$licence.txt"; done
# All pages of the site are in one folder, so relative links lose theirs.
sed -i -E -e 's#(\]\(([A-Za-z.-]+/)*architecture)/#\1-#g' \
  -e 's#\]\(([A-Za-z.-]+/)*([^/)]+\.md)#](\2#g' -e 's#src="core/docs/#src="#' \
  -e 's#\]\(([A-Za-z.-]+/)*(LICENSE-[A-Z0-9]+)\)#](\2.txt)#g' "$work"/src/*.md

rm -rf target/site
mdbook build --dest-dir "$PWD/target/site" "$work"
check() { lychee --offline --no-progress --include-fragments "$@"; }
check README.md CHANGELOG.md .github/*.md core/*.md core/architecture/*.md core/docs/*.md
check --root-dir "$PWD/target/site" target/site/*.html

cat <<'END'
The site is in target/site. To serve it with Mews:

  mews bucket create docs
  mews bucket website docs --allow --error 404.html
  mews bucket allow docs --key KEY --read --write
  aws --endpoint-url URL s3 sync target/site s3://docs --delete
END
