# Follows vm-image.sh. Import the image, and clone it for three guests.
isergate serve --data-dir site1 --bucket file://$PWD/bucket --portal 127.0.0.1:3260 2>site1.log &
gateway=$!
export ISERGATE_API=unix:site1/api.sock
isergate status --wait 30s

isergate volume import golden.qcow2 golden
isergate snapshot create golden base --wait
isergate host add kvm1 iqn.2026-11.com.example:kvm1
for vm in vm1 vm2 vm3; do isergate volume clone golden@base $vm --host kvm1; done

# Each guest writes its own note.
eval "$(isergate host connect kvm1 --for qemu)"
login='--object secret,id=chap,file=isergate-chap.secret'
boot() { qemu-system-x86_64 -nodefaults -display none -serial stdio $login -drive "$1,if=virtio"; }
printf 'guest 0\n\n' | boot "$lun0"
printf 'guest 1\n\n' | boot "$lun1"
printf 'guest 2\n\n' | boot "$lun2"

# Take a snapshot of a running guest before a failed update.
mkfifo keyboard
boot "$lun0" >screen <keyboard &
exec 3>keyboard
echo 'good state' >&3
until grep -q 'good state' screen; do sleep 0.1; done
isergate snapshot create vm1 before-update
printf 'failed update\n\n' >&3
wait $!
exec 3>&-
cat screen

# Revert the disk.
isergate volume revert vm1@before-update
echo | boot "$lun0"
isergate volume export vm1 vm1.raw

# Restore the volumes at another site.
isergate drain
kill $gateway && wait $gateway
rm -r site1

isergate serve --data-dir site2 --bucket file://$PWD/bucket --portal 127.0.0.1:3260 2>site2.log &
gateway=$!
export ISERGATE_API=unix:site2/api.sock
isergate status --wait 30s
isergate volume restore --from file://$PWD/bucket --all
isergate host add kvm1 iqn.2026-11.com.example:kvm1
isergate volume attach vm1 kvm1
eval "$(isergate host connect kvm1 --for qemu)"
echo | boot "$lun0"

# The restored disk equals its export, and the template is unchanged.
qemu-img compare $login --image-opts "$lun0" driver=file,filename=vm1.raw
isergate volume export golden golden.raw
qemu-img compare -F raw golden.qcow2 golden.raw
kill $gateway && wait $gateway
