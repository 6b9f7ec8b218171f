# The steps of TestLinuxVerbsCluster. Follows verbs.sh. The nodes gw1 to gw3 and their host share one
# guest and its RDMA device. The lease is the default, and the host has the timers of "host connect".
site=/tmp/site nodes='gw1 gw2 gw3' load_size=9m
trap '[ $? = 0 ] || { tail -n 25 $site/gw?/log; timeout 60 multipath -ll; }' EXIT

address() { echo "10.0.2.2${1#gw}"; }
# on NODE COMMAND...: points isergate and the functions of verbs.sh at a node.
on() {
	local dir=$site/$1 metrics_address
	metrics_address=$(address "$1")
	ISERGATE_API=unix:$dir/data/api.sock "${@:2}"
}
owner() { on "${1:-gw1}" isergate -o json volume show v | sed -n 's/.*"owner_name": *"\([^"]*\)".*/\1/p' | grep .; }
others() { tr ' ' '\n' <<<"$nodes" | grep -vx "$1"; }
in_sync() { [ "$(on gw1 isergate -o json volume show v | grep -o '"in_sync": *true' | wc -l)" = 3 ]; }

map() { realpath -e /dev/disk/by-id/dm-uuid-mpath-*; }
checksum() { dd if="$(map)" iflag=direct bs=1M status=none | cksum; }
paths() { [ "$(multipathd show paths raw format '%t %T' | grep -c '^active ready')" = "$1" ]; }
connect() { on gw1 isergate host connect db1 "$@" | bash --posix; } # the guest has no sh
ping_timeouts() { echo "ping timeouts since the boot: $(dmesg | grep -c 'ping timeout' || true)"; }

# whole waits until each node has all data and a path, and requires that the path uses the adapter.
whole() {
	local node
	until_true 300 in_sync
	until_true 300 paths 3
	[ "$(iscsiadm -m session | cut -d: -f1 | xargs)" = 'iser iser iser' ]
	for node in $nodes; do
		until_true 60 on "$node" eval 'isergate session list --local | grep "verbs/$device/$link"'
	done
}

step_nodes() {
	local node options=
	[ "$kind" = rxe ] || options=,transport=iser,provider=verbs # iWARP cannot share a port with TCP
	soft_rdma "$kind"
	mount --mkdir -t tmpfs -o size=4G tmpfs $site
	for node in $nodes; do
		ip address add "$(address "$node")/24" dev eth0
		mkdir $site/"$node"
		cat >$site/"$node"/config <<-END
			name: $node
			data_dir: $site/$node/data
			bucket: {url: "file://$site/bucket"}
			portals: ["$(address "$node"):3260$options"]
			metrics: {listen: "$(address "$node"):9326"}
			cluster: {listen: "$(address "$node"):3262"}
			memory: 512MiB
			iser: {memory: 16MiB}
			cache: {journal: 128MiB, segment: 32MiB, arena: 64MiB, read_cache: 64MiB}
		END
		on "$node" start
	done
	on gw1 isergate cluster init
	for node in $(others gw1); do on "$node" isergate cluster join "$(on gw1 isergate cluster token)"; done
}

step_connect() {
	initiator
	modprobe -a dm-multipath dm-service-time scsi_dh_alua
	/lib/systemd/systemd-udevd --daemon 2>/dev/null
	on gw1 isergate host add db1 $host
	on gw1 isergate volume create v --size 16MiB --host db1 >/dev/null
	connect --transport iser
	whole
	multipath -ll
	on gw1 isergate host list
	ping_timeouts
}

# The host logs out of the owner, so every command is forwarded. The owner's path then reads the same.
forwarded() { metrics | awk '/^isergate_volume_operations_total.*op="forward"/ { n += $NF } END { print n + 0 }'; }
all_forwarded() { for node in $nodes; do on "$node" forwarded; done | awk '{ n += $1 } END { print n }'; }
step_forwarded() {
	local owner before written bs jobs=()
	owner=$(owner)
	on gw1 isergate volume move v "$owner" # keeps it there
	iscsiadm -m node -p "$(address "$owner")" --logout
	until_true 120 paths 2
	before=$(all_forwarded)
	for bs in 512 4096 61440; do jobs+=(--name=$bs --bs=$bs --size=$((64 * bs)) --stonewall); done
	verified "$(map)" --iodepth=32 "${jobs[@]}" --name=1m --bs=1m --size=8m --stonewall
	echo "forwarded commands: $(($(all_forwarded) - before))"
	[ "$(all_forwarded)" -ge $((before + 16)) ] # the kernel may merge the small commands
	[ "$(owner)" = "$owner" ]
	written=$(checksum)
	connect
	whole
	[ "$(checksum)" = "$written" ]
	on gw1 isergate volume move v --undo
	ping_timeouts
}

# hot_range PATTERN OPTION...: runs fio on a range beyond that of under_load.
hot_range() { verified "$(map)" --name=hot --offset=12m --size=256k --bs=4k --iodepth=8 --verify=pattern --verify_pattern="\"$1\"%o" "${@:2}"; }
memory_hits() { metric 'isergate_readcache_hits_total{tier="memory"}'; }
reads_from_memory() { hot_range "$1" --rw=randread && [ "$(memory_hits)" -gt "$2" ]; }

# fail_over FAULT REMEDY: both are run on the owner, the first while the host writes, and reads other data
# from the owner's memory. The load must end without the owner, and its return must not change the data.
fail_over() {
	local old new written reads pattern=$SRANDOM
	old=$(owner)
	hot_range $pattern
	until_true 60 on "$old" reads_from_memory $pattern "$(on "$old" memory_hits)"
	rm -f /run/fio.* /run/loaded
	until [ -e /run/loaded ]; do hot_range $pattern --rw=randread --rate_iops=100 >/dev/null || exit; done &
	reads=$!
	under_load "$(map)" 0 on "$old" "$1"
	touch /run/loaded
	wait $reads
	new=$(owner "$(others "$old" | sed 1q)")
	[ "$new" != "$old" ]
	echo "$new took over from $old; write$(grep -h -A3 '^ *write:' /run/fio.* | grep -o ' lat (.*max=[^,]*')"
	written=$(checksum)
	on "$old" "$2"
	whole
	[ "$(checksum)" = "$written" ]
	ping_timeouts
}

kill_node() { stop -9; }
step_killed_owner() { fail_over kill_node start; }

# A frozen node's adapter still acknowledges packets, so only the host's pings detect it.
freeze() { kill -STOP "$(<$dir/pid)"; }
thaw() { kill -CONT "$(<$dir/pid)"; }
step_frozen_owner() { fail_over freeze thaw; }
