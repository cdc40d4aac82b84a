# deploy/rpm/build stages the files and defines staged, kula_version and kula_revision.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _buildhost kula

Name: kula
Version: %{kula_version}
Release: %{kula_revision}
Summary: Leaderless, replicated store
License: Apache-2.0
Requires(pre): /usr/sbin/useradd
Suggests: polkit

%description
Kula has the replication of Amazon's Dynamo, and the storage engine, data
model and query language of Cassandra. Removing the package leaves the data
in /var/lib/kula.

%install
cp -a "%{staged}/." "%{buildroot}"

%pre
getent group kula >/dev/null || groupadd --system kula
getent passwd kula >/dev/null || useradd --system --gid kula --home-dir /var/lib/kula --no-create-home --shell /sbin/nologin kula

%post
# Running nodes keep the old binary: a cluster is restarted one node at a time, by its operator.
if [ -d /run/systemd/system ]; then systemctl daemon-reload || true; fi

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then systemctl stop 'kula@*.service' kula-backup-follow.service || true; fi

%files
/usr/bin/kula
/usr/lib/systemd/system/kula*
/usr/share/kula
/usr/share/bash-completion/completions/kula
/usr/share/zsh/site-functions/_kula
/usr/share/fish/vendor_completions.d/kula.fish
%doc /usr/share/man/man1/kula*
%doc /usr/share/doc/kula
%dir /etc/kula
%config(noreplace) /etc/kula/kula.toml
%dir %attr(0750, root, kula) /etc/kula/certs
%dir %attr(0750, kula, kula) /var/lib/kula
