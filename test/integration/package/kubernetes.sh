# SPDX-License-Identifier: Apache-2.0
# Runs the programs of a Kubernetes node until one of them ends. kubernetes.py starts this script in new namespaces,
# in the folder that has the configuration files. The arguments are the node's address and the Services' network.
set -eu
address=$1 services=$2
[ $$ = 1 ]

# Nothing may change on the host.
for folder in /run /var/lib /var/log; do
	mount -t tmpfs -o mode=755 none $folder
done
for folder in /proc/sys/{vm,kernel,fs}; do
	mount --bind -o ro $folder $folder
done
for folder in $(findmnt --submounts --list --noheadings --output TARGET /sys); do
	mount -o remount,bind,ro "$folder"
done
# The kubelet insists on these settings, which have no namespace, so it sees plain files.
for setting in kernel/panic=10 kernel/panic_on_oops=1 vm/overcommit_memory=1; do
	file=$(mktemp -p /run)
	echo "${setting#*=}" >"$file"
	mount --bind "$file" "/proc/sys/${setting%=*}"
done
mount --make-rshared /
hostname node

ip link add uplink up type veth peer name nowhere
ip link set nowhere up
ip address add "$address/24" dev uplink
ip route add default dev uplink
# Without an address of its own, the pods' bridge would change its MAC address when a pod ends.
ip link add cni0 address 02:00:00:00:00:01 type bridge

start() { "$@" >"$1.log" 2>&1 & }

start containerd --config=containerd.toml
start etcd --data-dir=/var/lib/etcd
start kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address="$address" --cert-dir=certificates \
	--token-auth-file=tokens --service-account-{key,signing-key}-file=key.pem --service-account-issuer=https://test \
	--service-cluster-ip-range="$services" --kubelet-preferred-address-types=InternalIP
until [ -e api-is-ready ]; do
	sleep 0.2
done
start kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 \
	--flex-volume-plugin-dir=/var/lib/volume-plugins
start kube-scheduler --kubeconfig=kubeconfig --leader-elect=false --secure-port=0
start kubelet --kubeconfig=kubeconfig --config=kubelet.json --node-ip="$address"
start kube-proxy --kubeconfig=kubeconfig --proxy-mode=nftables --masquerade-all --oom-score-adj=0 \
	--conntrack-max-per-core=0 --conntrack-tcp-timeout-{established,close-wait}=0
wait -n
