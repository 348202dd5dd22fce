#!/usr/bin/env bash
# Makes the files of a release in target/publish: the packages for both processors, their symbols, their components and the checksums.
# SIGNING_KEY names a key of GnuPG that signs the checksums. It needs no root, and publishes nothing.
set -euo pipefail
cd "$(dirname "$0")/.."
fail() { echo "release: $*" >&2 && exit 1; }
sign() { gpg --local-user "$SIGNING_KEY" --armor --detach-sign; }

# A release depends on the commit and on the machine's tools. These variables would change the binary or the packages.
unset PGSTEAD_BIN COMPRESSION_LEVEL SOURCE_DATE_EPOCH DEBEMAIL DEBFULLNAME RUSTFLAGS CC CFLAGS TAR_OPTIONS GZIP \
    CARGO_INCREMENTAL "${!CARGO_PROFILE_@}" "${!DPKG_DEB_@}"
export LC_ALL=C.UTF-8 TZ=UTC PATH=$PATH:${CARGO_HOME:-$HOME/.cargo}/bin

# Every refusal comes before the builds, which take hours.
checked=$(scripts/rotation/releasable.py)
version=${checked% *}
system="$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release) on $(uname -m)"
[ "$system" = "bookworm on x86_64" ] ||
    fail "this machine has $system, expected Debian 12 (bookworm) on x86_64; a build with a newer glibc would not start on all supported systems"
# The error does not repeat the value, which might be a secret key that was given by mistake.
[[ ${SIGNING_KEY-} =~ ^([[:xdigit:]]{40})?$ ]] ||
    fail "SIGNING_KEY is no fingerprint, expected 40 hexadecimal digits; 'gpg --list-secret-keys' shows them"
[ -z "${SIGNING_KEY-}" ] || sign </dev/null >/dev/null || fail "gpg cannot sign with SIGNING_KEY; import that secret key, or name another one"
scripts/setup.sh build package arm64

# target/publish is either a whole release or absent.
draft=target/publish.new
rm -rf target/publish "$draft"
mkdir -p "$draft"
trap 'rm -rf "$draft"' EXIT
for machine in x86_64 aarch64; do
    # It also fails if Cargo.lock is out of date.
    scripts/components.py "$machine-unknown-linux-gnu" >"$draft/pgstead-$version-linux-$machine.cdx.json"
    scripts/package.sh "$machine" | xargs cp --target-directory="$draft"
done
[ "$(scripts/rotation/releasable.py)" = "$checked" ] || fail "the checkout has changed during the build; run make release again"

(cd "$draft" && sha256sum pgstead* >SHA256SUMS)
[ -z "${SIGNING_KEY-}" ] || sign <"$draft/SHA256SUMS" >"$draft/SHA256SUMS.asc"
mv "$draft" target/publish
printf '%s\n' target/publish/*
[ -n "${SIGNING_KEY-}" ] || echo "release: the checksums are not signed, because SIGNING_KEY is not set"
echo "release: made pgstead $version from commit ${checked#* }"
