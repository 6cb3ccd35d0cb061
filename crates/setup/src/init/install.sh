#!/bin/sh
# Installs the files beside this script, which `vltava init` wrote for one host. Run it as root.
# It starts and restarts nothing. A running node reloads its certificates.
#   --one-step  If the files skip a step of the authority's replacement, takes only the next step.
#   --force     Replaces edited settings, and the files of another setup.
set -eu
cd "$(dirname "$0")"
refuse() { printf '%s\n' "$@" >&2; exit 1; }
option=$*
case $option in '' | --one-step | --force) ;; *) refuse "Usage: install [--one-step | --force]" ;; esac
[ "$(id -u)" = 0 ] || refuse "Run this script as root."
units=/etc/systemd/system
etc=/etc/vltava
settings=$etc/server.properties
last_settings=$etc/.server.properties.installed

node_id() { sed -n 's/^node\.id=//p' "$1"; }
for file in $settings $last_settings; do
    if [ -e $file ] && [ -n "$(node_id $file)" ] && [ "$(node_id $file)" != "$(node_id server.properties)" ]; then
        refuse "These files are for node $(node_id server.properties), but $file is for node $(node_id $file)." \
            "If the hosts were named in the wrong order, correct their ids in cluster.json, and run \`vltava init\`." \
            "If this host's broker was removed from the cluster, delete the directory $etc, and empty /var/lib/vltava."
    fi
done

# put FILE TARGET MODE GROUP. The rename keeps a running node from reading half a file.
put() {
    install -m "$3" -g "$4" "$1" "$2.new"
    mv -f "$2.new" "$2"
}

# trusts TRUST_STORE ORIGIN. An origin has the nodes' name, followed by the root of the host's certificate.
trusts() { ! sed 1d "$2" | grep -qvxFf "$1"; }
check_step() {
    [ "$option" = --one-step ] || refuse \
        "These files skip a step of the authority's replacement, or are outdated. They would split the nodes." \
        "If they are the newest, run install --one-step (sh send.sh --one-step) on all hosts until all say 'Installed'." \
        "Before the second round, clients must trust the old ca.pem and the new one." \
        "Before the last round, clients with certificates need their new client.pem."
}

if [ -e $etc/ca.pem ] && [ "$option" != --force ]; then
    grep -qsF "$(head -n 1 origin)" $etc/origin $settings || refuse \
        "This host has the files of another cluster or setup. Use the setup directory that they came from." \
        "If that is lost, install --force replaces them, which locks out all clients and the other nodes."
    if ! trusts $etc/ca.pem origin; then
        check_step
        cat $etc/ca.pem ca.pem > both.pem
        put both.pem $etc/ca.pem 640 vltava
        rm both.pem
        echo "The node now trusts both authorities. Once all hosts do, install again."
        exit
    elif [ -e $etc/origin ] && ! trusts ca.pem $etc/origin; then
        check_step
        put node.pem $etc/node.pem 640 vltava
        put origin $etc/origin 640 vltava
        echo "The node now has the new certificate. Once all hosts do, install again."
        exit
    fi
fi

id vltava > /dev/null 2>&1 || useradd --system --user-group --shell /usr/sbin/nologin vltava
install -d -m 755 $etc $units/vltava.service.d
install -d -m 750 -o vltava -g vltava /var/lib/vltava
[ ! -e vltava ] || put vltava /usr/local/bin/vltava 755 root
for file in origin ca.pem node.pem admin.password metrics.token; do
    put $file $etc/$file 640 vltava
done

if [ ! -e $settings ] || cmp -s server.properties $settings; then
    put server.properties $settings 640 vltava
    put server.properties $last_settings 640 vltava
elif cmp -s $last_settings $settings || [ "$option" = --force ]; then
    put $settings $settings.old 640 vltava
    put server.properties $settings 640 vltava
    put server.properties $last_settings 640 vltava
    echo "The settings changed. Restart the node to apply them."
else
    echo "Kept $settings, because it was edited on this host. To replace it, install again with --force."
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
