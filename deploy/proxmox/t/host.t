#!/usr/bin/perl -T
# The plugin with the kernel's initiator and multipathd, against three nodes. It changes the host, so
# run it only in the guest of TestLinuxProxmox. The argument after the token names a part.

use v5.36;

use Test::More;

use Isergate::Host qw(read_file write_file);
use Rig qw($PLUGIN $CONFIG add_storage api);

my ($part, @arguments) = add_storage(@ARGV);
my $MIB = 1 << 20;

sub alloc ($vmid, $name = undef) { return $PLUGIN->alloc_image('gw', $CONFIG, $vmid, 'raw', $name, 2048) }
sub free (@names) { $PLUGIN->free_image('gw', $CONFIG, $_) for @names; return }
sub deactivate ($name, $snapshot = undef) { return $PLUGIN->deactivate_volume('gw', $CONFIG, $name, $snapshot) }

sub activate ($name, $snapshot = undef) {
    $PLUGIN->activate_volume('gw', $CONFIG, $name, $snapshot);
    return scalar $PLUGIN->path($CONFIG, $name, 'gw', $snapshot);
}

sub count ($pattern) { return scalar(() = Isergate::Host::files($pattern)) }

sub inventory () {
    return {
        sessions => count('/sys/class/iscsi_session/*'),
        records => count('/etc/iscsi/nodes/*/*') + count('/var/lib/iscsi/nodes/*/*'),
        devices => count('/sys/class/scsi_device/*'),
        maps => count('/sys/block/dm-*'),
        paths => count('/sys/block/dm-*/slaves/*'),
        links => count('/dev/isergate/gw/*'),
        registered => scalar(() = read_file('/etc/multipath/wwids') =~ m{^/3}mg),
        attachments => scalar api(GET => '/attachments')->@*,
    };
}

sub has_disks ($disks, $when, $nodes = 3) {
    my %want = map { $_ => $disks } qw(maps links registered attachments);
    @want{qw(sessions records devices paths)} = (($disks && $nodes) x 2, ($disks * $nodes) x 2);
    my $got = inventory();
    return is_deeply($got, \%want, "$disks disks $when") || diag explain $got;
}

# The first MiB, which starts with a partition table that the host must ignore.
sub pattern ($seed) {
    my $table = pack 'x446 x4 C x3 V V x48 v', 0x83, 2048, 1024, 0xaa55;
    return $table . substr join('', map { "$seed block $_\n" x 64 } 1 .. 2048), 0, $MIB - 512;
}

sub put ($device, $seed) { return write_file($device, pattern($seed)) }

sub holds ($device, $seed, $what) {
    open my $handle, '<', $device or die "$device: $!";
    read $handle, my ($data), $MIB;
    close $handle;
    return ok($data eq pattern($seed), $what);
}

my %parts;

$parts{'node-down'} = sub {
    local $SIG{__WARN__} = sub ($text) { note $text };
    put(activate(alloc(103)), 'degraded');
    has_disks(1, 'on two nodes', 2);
};

$parts{'node-back'} = sub {
    my ($marker) = Isergate::Host::files('/run/*.missing-paths');
    utime 0, 0, $marker or die "no marker: $!";    # skips the pause between retries
    $PLUGIN->activate_storage('gw', $CONFIG);
    has_disks(1, 'on three nodes');
    ok(!-e $marker, 'no further retry');
    holds(scalar $PLUGIN->path($CONFIG, 'vm-103-disk-0', 'gw'), 'degraded', 'data');
    free('vm-103-disk-0');
};

# One disk stays active, as on a busy host. Each round reads what the previous one wrote.
$parts{cycles} = sub ($rounds) {
    my ($resident, $disk) = (alloc(105), alloc(105));
    put(activate($resident), 'resident');
    for my $round (1 .. $rounds) {
        open my $handle, '+<', activate($disk) or die "open: $!";
        sysread $handle, my ($last), 4;
        is(unpack('N', $last), $round - 1, "round $round");
        sysseek $handle, 0, 0;
        syswrite $handle, pack 'N', $round;
        close $handle;
        deactivate($disk);
    }
    has_disks(1, "after $rounds cycles");
    holds(activate($resident), 'resident', 'the other disk');
    free($resident, $disk);
    has_disks(0, 'at the end');
};

$parts{$part}->(@arguments);
done_testing();
