# Two sites lose a bucket, a site and the last minute. FIRST and SECOND are the URLs of two
# buckets, whose keys are in first.env and second.env.
(umask 077; isergate key generate >master.key)
cat >isergate.yaml <<END
encryption: {key_file: $PWD/master.key}
cache: {journal: 512MiB, read_cache: 256MiB}
END
start() {
  env $(cat $3) isergate serve --config isergate.yaml --data-dir $1 --bucket "$2" --portal $4 2>>$1.log &
  echo $! >$1.pid
  isergate --api unix:$1/api.sock status --wait 60s
}
a() { isergate --api unix:a/api.sock "$@"; }
b() { isergate --api unix:b/api.sock "$@"; }

# The disk is a boot sector that prints a line, followed by random data.
printf '\x31\xc0\x8e\xd8\xbe\x17\x7c\xba\xf8\x03\xac\x84\xc0\x74\x03\xee\xeb\xf8\xb0\xfe\xe6\x64\xf4The guest has booted.\r\n' >disk.raw
truncate -s 510 disk.raw
printf '\x55\xaa' >>disk.raw
head -c $((16 * 1024 * 1024 - 512)) /dev/urandom >>disk.raw
login='--object secret,id=chap,file=isergate-chap.secret'
image=driver=file,filename=disk.raw
connect() { eval "$($1 host connect kvm1 --for qemu)"; }
change() { for disk in $lun0 $image; do qemu-io $login --image-opts $disk -c "write -P $1 ${1}M 1M"; done; }
check() { qemu-img compare $login --image-opts $1 $image; }

# Site A has the disk, with history and a mirror.
start a "$FIRST" first.env 127.0.0.1:3260
a host add kvm1 iqn.2026-11.com.example:kvm1
a volume create vm --size 16MiB --host kvm1 --encrypt --history 24h
a mirror add offsite "$SECOND" --credentials-file second.env
connect a
qemu-img convert $login -n -f raw disk.raw --target-image-opts $lun0
a volume wait vm --level object
a mirror wait offsite

# Lose the first bucket.
(export $(cat first.env); aws s3 rb --force s3://first --endpoint-url https://s3.one.example)
change 1

# The write that could not be uploaded goes to the mirror.
a mirror switch offsite
a volume wait vm --level object
check $lun0

# Site B becomes the standby.
a standby publish
start b "$SECOND" second.env 127.0.0.1:3261
b standby follow "$SECOND"
change 2
a volume wait vm --level object
b standby status --wait=2m
b standby promote --dry-run

# Lose site A.
kill -9 $(cat a.pid)
b standby promote
connect b
check $lun0
b problem acknowledge writes_lost
change 3

# Return the disk with a planned handover.
start a "$SECOND" second.env 127.0.0.1:3260
a standby follow "$SECOND"
b standby handover
a standby promote
connect a
check $lun0

# Overwrite the disk by mistake.
sleep 65
qemu-io $login --image-opts $lun0 -c 'write -P 0xff 0 16M'
a volume history vm

# The history has survived the switch and both promotions.
a volume clone vm vm-before --at "1m ago" --host kvm1
connect a
check $lun1
qemu-system-x86_64 -nodefaults -display none -serial stdio -no-reboot $login -drive $lun1 </dev/null

# Stop both sites.
kill $(cat a.pid b.pid)
wait
