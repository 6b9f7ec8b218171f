#!/usr/bin/env bash
# Unpacks Debian packages and their dependencies into the ext4 image IMAGE.
#
#   packages.sh IMAGE DOWNLOADS PACKAGE...
#
# DOWNLOADS caches the packages. Nothing is installed on this machine, and root is not needed.
set -euo pipefail
export LC_ALL=C PATH=$PATH:/usr/sbin:/sbin
image=$1 downloads=$2
shift 2

work=$(mktemp -d "$image.XXXXXX")
trap 'rm -rf "$work"' EXIT
root=$work/root
mkdir -p "$downloads/partial" "$work/none/partial" "$root"/{etc,var} "$root"/usr/{bin,sbin,lib,lib64}
for d in bin sbin lib lib64; do ln -s "usr/$d" "$root/$d"; done

# An empty status file makes the result independent of what this machine has installed.
: >"$work/status"
apt=(apt-get -qq -y --no-install-recommends -o Dir::State::status="$work/status"
	-o APT::Sandbox::User=root -o Debug::NoLocking=1)
"${apt[@]}" -o Dir::Cache::archives="$work/none" --print-uris install -- "$@" >"$work/uris"
"${apt[@]}" -o Dir::Cache::archives="$downloads" --download-only install -- "$@" >/dev/null
while read -r _ deb _; do
	dpkg-deb --fsys-tarfile "$downloads/$deb" | tar -x -C "$root" --keep-directory-symlink --no-same-owner \
		--exclude=./usr/share/{doc,man,info,locale}
done <"$work/uris"

size=$(($(du -sm "$root" | cut -f1) * 5 / 4 + 32))
mke2fs -q -F -t ext4 -O ^has_journal,^metadata_csum -m 0 -N $(($(find "$root" | wc -l) + 1024)) \
	-d "$root" "$work/image" "${size}M" >/dev/null
mv "$work/image" "$image"
