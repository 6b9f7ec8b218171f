# Stand-ins for a machine of docs/start/production.md. Each machine is a directory in $site.
log_in() {
	root=$PWD
	export ISERGATE_API=unix:$root/data/api.sock AWS_SHARED_CREDENTIALS_FILE=$root/etc/isergate/credentials
}
log_in

# The site lab installs the package. A newer one, for which the file "newer" stands, restarts the service.
apt() { [ ! -e newer ] || { rm newer && systemctl restart isergate; }; }

ssh() (
	if [ "${1#root@}" = db1 ]; then # the test is the host
		[ "$2" != sh ] || cat >/dev/null
		exit
	fi
	cd "$site/${1#root@}"
	log_in
	eval "${*:2}"
)

scp() {
	local to=${*: -1}
	cp "${@:1:$#-1}" "$site/${to%:}/"
}

# The gateway holds the lock for as long as it runs.
systemctl() {
	case $* in
	"enable --now isergate" | "start isergate")
		flock --nonblock lock true || return 0
		flock --no-fork lock isergate serve --config "$root/etc/isergate/isergate.yaml" >>gateway.log 2>&1 &
		echo $! >pid
		disown
		isergate status --wait 1min >/dev/null 2>&1 || [ -S data/api.sock ] # systemd waits until the node listens
		;;
	"stop isergate")
		flock --nonblock lock true || kill "$(cat pid)"
		flock lock rm -f pid
		;;
	"restart isergate") systemctl stop isergate && systemctl start isergate ;;
	"reload isergate") kill -HUP "$(cat pid)" ;;
	*) return 1 ;;
	esac
}
