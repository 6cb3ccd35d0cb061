#!/bin/sh
# Installs the files beside this script, which `vltava init` wrote for one host. Run it as root.
# It starts and restarts nothing. A running node reloads its certificates.
set -eu
cd "$(dirname "$0")"
[ "$(id -u)" = 0 ] || { echo "Run this script as root." >&2; exit 1; }
units=/etc/systemd/system
settings=/etc/vltava/server.properties
last_settings=/etc/vltava/.server.properties.installed

node_id() { sed -n 's/^node\.id=//p' "$1"; }
if [ -e $settings ] && [ -n "$(node_id $settings)" ] && [ "$(node_id $settings)" != "$(node_id server.properties)" ]; then
    echo "These files are for node $(node_id server.properties), but $settings is for node $(node_id $settings)." >&2
    exit 1
fi

# put FILE TARGET MODE GROUP. The rename keeps a running node from reading half a file.
put() {
    install -m "$3" -g "$4" "$1" "$2.new"
    mv -f "$2.new" "$2"
}

id vltava > /dev/null 2>&1 || useradd --system --user-group --shell /usr/sbin/nologin vltava
install -d -m 755 /etc/vltava $units/vltava.service.d
install -d -m 750 -o vltava -g vltava /var/lib/vltava
[ ! -e vltava ] || put vltava /usr/local/bin/vltava 755 root
for file in ca.pem node.pem admin.password; do
    put $file /etc/vltava/$file 640 vltava
done

if [ ! -e $settings ] || cmp -s server.properties $settings; then
    put server.properties $settings 640 vltava
    put server.properties $last_settings 640 vltava
elif cmp -s $last_settings $settings; then
    put server.properties $settings 640 vltava
    put server.properties $last_settings 640 vltava
    echo "The settings changed. Restart the node to apply them."
else
    echo "Kept $settings, because it was edited on this host. To replace it, delete it and install again."
fi

if [ ! -s $units/vltava.service.d/user.conf ]; then
    (umask 022 && printf '[Service]\nDynamicUser=no\nUser=vltava\n' > $units/vltava.service.d/user.conf)
fi
if [ ! -e $units/vltava.service ]; then
    put vltava.service $units/vltava.service 644 root
elif ! cmp -s vltava.service $units/vltava.service; then
    put vltava.service $units/vltava.service 644 root
    systemctl daemon-reload
fi
echo "Installed the files of node $(node_id server.properties)."
