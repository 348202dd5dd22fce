# scripts/package.sh defines the macros that begin with pgstead_. The files and the scripts are those of the Debian package.
Name: pgstead
Version: %{pgstead_version}
Release: 1
Summary: Highly available Postgres clusters on your own servers
License: Apache-2.0 OR MIT
Requires: ca-certificates
Requires: ((postgresql17-server and postgresql17-contrib) or (postgresql18-server and postgresql18-contrib) or (postgresql16-server and postgresql16-contrib) or (postgresql15-server and postgresql15-contrib) or (postgresql-server >= 15 and postgresql-contrib))
Recommends: nftables
Suggests: cryptsetup, device-mapper-persistent-data, iproute, lvm2, wireguard-tools, xfsprogs

# The files are ready as they are, and the scripts in the manual are no reason to install Python.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global __requires_exclude_from ^/usr/share/

%description
One program on each host replicates the data, fails over when a primary is
lost, takes backups, and gives applications a single connection string.

An upgrade of this package does not stop Postgres. Its removal deletes no data.

%install
cp -a '%{pgstead_root}/etc' '%{pgstead_root}/usr' '%{buildroot}'
cd '%{buildroot}'
# Red Hat has these in other places.
cp -a '%{pgstead_root}/lib' usr/
mv usr/share/zsh/vendor-completions usr/share/zsh/site-functions
rm usr/share/doc/pgstead/copyright usr/share/doc/pgstead/changelog.gz
find usr -path usr/share/doc -prune -o -type f -printf '/%%p\n' >'%{pgstead_stage}/files'

%post -p /bin/bash
%include %{pgstead_stage}/postinst
# The argument is the number of versions that are installed after this step.
if [ "$1" -eq 1 ]; then as_debian configure; else as_debian configure earlier; fi

%preun -p /bin/bash
%include %{pgstead_stage}/prerm
if [ "$1" -eq 0 ]; then as_debian remove; else as_debian upgrade; fi

%postun -p /bin/bash
%include %{pgstead_stage}/postrm
if [ "$1" -eq 0 ]; then
    as_debian remove
    as_debian purge
fi

%files -f %{pgstead_stage}/files
%dir /etc/pgstead
%config(noreplace) /etc/pgstead/node.toml.example
%doc /usr/share/doc/pgstead
