# The steps of TestLinuxVerbs. The gateway and the kernel's initiator share one guest.
# The caller sets kind to rxe or siw.
set -E
ulimit -l unlimited
dir=/tmp/gateway target=iqn.2026-11.io.isergate:verbs host=iqn.2004-10.com.example:guest
portal=10.0.2.15:3260 device=${kind}0
case $kind in
rxe) link=RoCE tcp_portal=$portal portals='":3260", "0.0.0.0:3264"' ;;
siw) link=iWARP tcp_portal=10.0.2.15:3261 portals='":3260,transport=iser,provider=verbs", ":3261"' ;;
esac
export ISERGATE_API=unix:$dir/data/api.sock
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
trap '[ $? = 0 ] || tail -20 $dir/log' EXIT

metrics() { busybox wget -q -O - "http://${metrics_address:-127.0.0.1}:9326/metrics"; }
metric() { metrics | awk -v name="$1" 'index($0, name " ") == 1 { printf "%.0f\n", $NF }'; }
has() { [ "$(metric "$1")" = "$2" ]; }
link_up() { has "isergate_rdma_link_up{address=\"$portal\",device=\"$device\",link=\"$link\"}" "$1"; }
lun() { disk iser $target; }

start() {
	setsid isergate serve --config $dir/config "$@" </dev/null >>$dir/log 2>&1 &
	echo $! >$dir/pid
	isergate status --wait 10m >/dev/null
}
stop() {
	kill "$@" "$(<$dir/pid)"
	until_true 60 eval '! ls /proc/$(<$dir/pid)/task/*/fd/0'
}

# enter TRANSPORT PORTAL [SECRET]: logs in with CHAP. Pings are off, because emulation can stall.
enter() {
	node "$1" "$2" $target
	iscsiadm -m node -o update -I "$(interface "$1")" -p "$2" -T $target \
		-n node.session.auth.authmethod -v CHAP -n node.session.auth.username -v user -n node.session.auth.password -v "${3:-a-long-secret}" \
		-n node.session.cmds_max -v 256 -n node.session.queue_depth -v 128 -n 'node.conn[0].timeo.noop_out_interval' -v 0
	login "$1" "$2" $target
}

# verified FILE OPTION...: fio writes, reads back and compares.
verified() {
	local log=/run/fio.$BASHPID
	fio --output=$log --clocksource=clock_gettime --thread --direct=1 --ioengine=libaio --rw=randwrite \
		--verify=crc32c --verify_fatal=1 --verify_state_save=0 --filename="$1" "${@:2}" || { cat $log; return 1; }
	sed -n -E 's/^ +(read|write): (.*)/\1 \2/p' $log
}

# under_load DISK OFFSET COMMAND...: runs the command while fio writes each block of a range once.
# The data is new each time, so a lost write fails the verification that follows.
under_load() {
	local stat=/sys/block/${1##*/}/stat before load
	before=$(awk '{ print $5 }' "$stat")
	verified "$1" --name=load --offset="$2" --size="${load_size:-24m}" --bs=12k --iodepth=32 --rate_iops=,200 \
		--verify=pattern --verify_pattern="\"$SRANDOM\"%o" &
	load=$!
	until_true 120 awk "{ exit \$5 < $before + 200 }" "$stat"
	kill -0 $load
	"${@:3}"
	wait $load
}

# held prints what the gateway holds, as it and as the kernel count it.
held() {
	metrics | grep -E '^isergate_(rdma_objects|iser_memory_bytes)'
	for type in qp cq mr pd; do echo "$type $(rdma resource show $type | grep -c 'comm isergate' || true)"; done
	# Not the files in sysfs, which portals read periodically.
	echo "files $(find "/proc/$(<$dir/pid)/fd" -ignore_readdir_race -lname '/dev/infiniband/*' -o -lname 'anon_inode:*infiniband*' | wc -l)"
	grep VmPin "/proc/$(<$dir/pid)/status"
}
no_leak() { until_true 120 eval 'held | cmp - $dir/held' || held | diff $dir/held -; }

step_start() {
	soft_rdma "$kind"
	initiator
	mount --mkdir -t tmpfs -o size=4G tmpfs $dir
	cat >$dir/config <<-END
		data_dir: $dir/data
		portals: [$portals]
		metrics: {listen: "127.0.0.1:9326"}
		memory: 512MiB
		iser: {memory: 16MiB}
		cache: {journal: 256MiB, segment: 32MiB, arena: 64MiB, read_cache: 64MiB}
	END
	start
	(umask 077 && printf a-long-secret >$dir/secret)
	isergate volume create v --size 192MiB --target $target
	isergate acl add $target $host --chap-user user --chap-secret-file $dir/secret
	held | tee $dir/held
	iscsiadm -m discovery -t st -p $portal -I iser -o nonpersistent | grep "$portal,1 $target"
	enter iser $portal
	isergate session list | grep "verbs/$device/$link"
	link_up 1
	[ "$kind" != rxe ] || isergate status --output json | tr -d ' \n' | grep -o '"mtu":1500,"roce_versions":"v2"'
}

# step_sizes [COMMANDS]
step_sizes() {
	local n=${1:-512} jobs=()
	cmp -n 1M "$(lun)" /dev/zero
	for bs in 512 4096 12288 61440; do jobs+=(--name=$bs --bs=$bs --size=$((n * bs)) --stonewall); done
	verified "$(lun)" --iodepth=128 "${jobs[@]}" --name=1m --bs=1m --size=$((n > 128 ? 128 : 4))m --stonewall
	# A retry after a broken connection would hide an error.
	[ "$(grep -c 'msg=login.*discovery=false' $dir/log)" = 1 ]
}

# exercise: doctor describes the device, and does not take it for a physical adapter.
exercise() {
	local report=$dir/report counters='(ok|warning) .*error' mtu='1500 \(eth0\)'
	[ "$kind" = rxe ] || counters='not tested +the driver has no error counters'
	# The sysfs of Linux 6.1 does not name the interface of a siw device.
	[ "$kind" = rxe ] || grep -qs . /sys/class/infiniband/$device/ports/1/gid_attrs/ndevs/0 || mtu=-
	isergate doctor --exercise --duration 1s --max-written 16MiB | tee $report
	grep -qE "^I/O .* iser/verbs +ok " $report
	grep -qE "^counters .* $device/1 +$counters" $report
	grep -qE " $device/1 +soft-$link +- +(rdma_)?$kind +$(uname -r) +$link, .*Gb/sec.* $mtu$" $report
	for transport in tcp iser/verbs; do grep -qE " $transport +[0-9].*( +[0-9]+\.[0-9]{2}){2} +[0-9.]+ ?MiB$" $report; done
	grep -qE "^ISER .*$device of .* is a soft-$link device" $report
	grep -qE "^RESULT +passed: .*; iSER was tested only in software" $report
}

# step_qualify [off]: the caller defines recipe as the fio command of docs/hosts/rdma.md. siw has no
# Send with Invalidate.
invalidating() { metric isergate_iser_send_invalidate_connections_total; }
step_qualify() {
	local disk logins
	disk=$(lun) logins=$(grep -c 'msg=login' $dir/log)
	(cd /run && recipe --size=4m --loops=2 --clocksource=clock_gettime --thread) | grep -E '^ +(read|write):'
	[ "$(grep -c 'msg=login' $dir/log)" = "$logins" ]
	if [ "$kind" = rxe ] && [ $# = 0 ]; then [ "$(invalidating)" -gt 0 ]; else [ "$(invalidating)" = 0 ]; fi
	[ $# != 0 ] || exercise # last, because its connections count in that metric too
}

step_no_invalidate() {
	logout iser $portal $target
	stop
	start --no-send-invalidate
	enter iser $portal
	step_qualify off
}

# With one thread the provider would not spin. The tests that are left out need the stand-in adapter.
suite() {
	GOMAXPROCS=2 ISERGATE_RDMA_ADDRESS=${portal%:*} verbs.test -test.v -test.skip '^Test(StandInAdapter|Target|PostsAndPollsBypassTheScheduler)$' "$@" | grep -v '^==='
}
step_suite() {
	suite
	# With a delay, siw completes requests before their data arrives.
	tc qdisc add dev lo root netem delay 20ms
	suite -test.run Provider/reuse
	tc qdisc delete dev lo root
}

step_ext4() {
	mkfs.ext4 -qF "$(lun)"
	mkdir -p /mnt
	mount "$(lun)" /mnt
	cp -r /etc /usr/bin/fio /mnt/
	umount /mnt
	e2fsck -fn "$(lun)"
	mount "$(lun)" /mnt
	diff -r --no-dereference /etc /mnt/etc
	cmp /usr/bin/fio /mnt/fio
	umount /mnt
}

resets() { for _ in 1 2 3; do sg_reset --no-esc -d "$(lun)"; done; }
step_reset() { under_load "$(lun)" 0 resets; }

# Writes that must reach a missing bucket time out, and the kernel aborts them.
task_functions() { iscsiadm -m session -s | awk '/tmfrsp_pdus/ { print $2 }'; }
stall() {
	local before
	before=$(task_functions)
	mv $dir/data/bucket{,.away}
	isergate volume set v --ack object --flush object >/dev/null
	until_true 120 eval '[ $(task_functions) -gt $before ]'
	mv $dir/data/bucket{.away,}
	isergate volume set v --ack local --flush local >/dev/null
}
step_abort() {
	local timeout
	timeout=/sys/block/$(basename "$(lun)")/device/timeout
	echo 5 >"$timeout"
	under_load "$(lun)" 0 stall
	echo 30 >"$timeout"
}

crash() {
	stop -9
	GOMAXPROCS=2 start
}
step_kill() { under_load "$(lun)" 0 crash; }

replug() {
	timeout 60 rdma link delete "$device"
	until_true 30 link_up 0
	for type in qp cq mr; do has "isergate_rdma_objects{type=\"$type\"}" 0; done
	has isergate_iser_memory_bytes 0
	soft_rdma "$kind"
	until_true 60 link_up 1
}
step_removal() {
	local tcp connections='isergate_portal_connections_total{first="iscsi"}' before
	tcp=$(enter tcp "$tcp_portal")
	before=$(metric "$connections")
	under_load "$tcp" 32m under_load "$(lun)" 0 replug
	has "$connections" "$before"
	for event in rdma_unavailable rdma_available; do isergate events | grep $event; done
	logout tcp "$tcp_portal" $target
}

step_logout() {
	logout iser $portal $target
	no_leak
}

step_logins() {
	local record=(iscsiadm -m node -I iser -p "$portal" -T "$target")
	enter iser $portal # a TCP login at the same portal has replaced the node record
	logout iser $portal $target
	"${record[@]}" -o update -n node.session.scan -v manual -n node.session.cmds_max -v 32
	for _ in {1..100}; do
		"${record[@]}" --login >/dev/null
		"${record[@]}" --logout >/dev/null
	done
	no_leak
}

step_chap() {
	local status=0
	enter iser $portal a-wrong-secret || status=$?
	[ $status = 24 ]
	no_leak
}

bench() { isergate bench "iser://user:a-long-secret@$1/$target/0${2-}" --initiator $host --rw verify --bs 60KiB --size 4MiB --time 1s --force; }
step_bench() {
	bench $portal | grep "verbs/$device/$link"
	bench "$tcp_portal" '?provider=iwarp' | grep 'PROVIDER *iwarp'
	no_leak
}

step_ipv6() {
	local portal='[fd00::15]:3260'
	ip address add fd00::15/64 dev eth0 nodad
	until_true 60 link_up 1
	[ "$(metrics | grep -c 'link_up.*]:3264' || true)" = 0 ] # 0.0.0.0 stays off IPv6
	verified "$(enter iser "$portal")" --name=ipv6 --bs=60k --size=1m
	logout iser "$portal" $target
	ip address delete fd00::15/64 dev eth0
}

step_second_device() {
	local first=$portal portal=192.0.2.1:3260 device=${kind}1
	ip link add second type bridge
	ip address add 192.0.2.1/24 dev second
	ip link set second up
	soft_rdma "$kind" "$device" second
	until_true 60 eval 'isergate status | grep "$device"'
	verified "$(enter iser $portal)" --name=second --bs=60k --size=1m
	isergate session list | grep "verbs/$device/"
	logout iser $portal $target
	timeout 60 rdma link delete "$device"
	ip link delete second
	enter iser "$first"
	logout iser "$first" $target
	no_leak
}

# With too low a limit, provider=verbs names the limit that it needs, and that limit is enough.
step_memlock() {
	local needed limited=(setpriv --bounding-set -ipc_lock prlimit)
	(isergate doctor --config $dir/config || true) | grep "$device.*$link"
	stop
	("${limited[@]}" --memlock=8388608 timeout 100 isergate serve --config $dir/config --portal $portal,provider=verbs || true) 2>&1 | tee $dir/refusal
	needed=$(sed -n 's/.*ulimit -l \([0-9]*\).*/\1/p;T;q' $dir/refusal)
	setsid "${limited[@]}" --memlock=$((needed << 10)) isergate serve --config $dir/config </dev/null >>$dir/log 2>&1 &
	echo $! >$dir/pid
	until_true 200 link_up 1
}

# The exercise reaches a portal in software through this machine's iWARP device.
step_software_portal() {
	[ "$kind" = siw ] || return 0
	stop
	start --portal $portal,provider=iwarp
	isergate doctor --exercise --duration 1s --max-written 16MiB | grep -E '^I/O .* iser/verbs +ok '
}

step_stop() {
	stop
	tail -1 $dir/log | grep 'INFO.*stopped'
	umount $dir
	rdma link delete "$device"
}
