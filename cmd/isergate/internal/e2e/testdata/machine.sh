# Stand-ins for a machine of docs/start/production.md. Each machine is a directory in $site.
root=$PWD
export ISERGATE_API=unix:$root/data/api.sock AWS_SHARED_CREDENTIALS_FILE=$root/etc/isergate/credentials

apt() { :; } # the site lab installs the package

ssh() (
	[ "$2" != sh ] || exec cat >/dev/null # the test is the host
	cd "$site/$1"
	ISERGATE_API=unix:$PWD/data/api.sock "${@:2}"
)

scp() {
	local to=${*: -1}
	cp "${@:1:$#-1}" "$site/${to%:}/"
}

# The gateway holds the lock for as long as it runs.
systemctl() {
	case $* in
	"enable --now isergate")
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
	"reload isergate") kill -HUP "$(cat pid)" ;;
	*) return 1 ;;
	esac
}
