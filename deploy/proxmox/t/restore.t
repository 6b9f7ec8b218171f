#!/usr/bin/perl -T
# Logins and their replacement, with a stand-in for sysfs, iscsiadm and multipathd. It covers the
# failures that host.t cannot cause.

use v5.36;

use File::Basename qw(dirname);
use File::Path qw(make_path remove_tree);
use File::Temp qw(tempdir);
use List::Util qw(any);
use Test::More;

use Isergate::Host qw(files paths read_file sessions);
use Isergate::Restore qw(restore_sessions);

my $TARGET = 'iqn.2026-11.io.isergate:host.test';
my ($INTERVAL, $TIMEOUT) = map { "node.conn[0].timeo.noop_out_$_" } qw(interval timeout);
my ($root, $portals, $keys, $steps, $id, $warnings, $route, $narrow, $logins, %conf, %records, %refused, %broken, @reloads);
my $write = \&Isergate::Host::write_file;
local $Isergate::Restore::DRAIN_SECONDS = 0;
local $SIG{__WARN__} = sub ($text) { $warnings .= $text };

sub put (%files) {
    for my $file (keys %files) {
        make_path(dirname("$root/$file"));
        $write->("$root/$file", $files{$file});
    }
    return;
}

sub attachment ($lun = 0) { return { target => $TARGET, lun => $lun, naa => "$lun" x 32, size_bytes => 512, portals => $portals } }

sub add_session ($portal) {
    my ($record, $n) = ($records{$portal}, ++$id);
    my ($session, $connection) = ("sys/class/iscsi_session/session$n", "sys/class/iscsi_connection/connection$n:0");
    my ($address, $port) = split /:/, $portal;
    put(
        "$session/targetname" => $TARGET, "$session/state" => 'LOGGED_IN', "$session/ifacename" => $record->{iface},
        "$session/device/uevent" => '', "$session/scsi_host/host$n/scan" => '',
        "$session/scsi_host/host$n/proc_name" => $record->{iface} eq 'iser' ? 'iscsi_iser' : 'iscsi_tcp',
        "$connection/persistent_address" => $address, "$connection/persistent_port" => $port,
        "$connection/recv_tmo" => $record->{$INTERVAL}, "$connection/ping_tmo" => $record->{$TIMEOUT},
    );
    return (0, '');
}

# Returns the devices in maps, each with its name, LUN, node and whether it works.
sub mapped () {
    my @devices;
    for my $session (sessions()) {
        push @devices, map { { name => "sd$session->{id}_$_->{lun}", lun => $_->{lun}, node => substr($session->{portal}, 0, 1),
            works => !$broken{ $session->{transport} } } } paths($session);
    }
    return grep { -e "$root/sys/block/dm-$_->{lun}/slaves/$_->{name}" } @devices;
}

# Leaves the host as a logout from all portals, or a reboot, does.
sub forget_sessions () {
    remove_tree(files("$root/sys/class/iscsi_*"), "$root/sys/block");
    %records = ();
    return (0, '');
}

sub iscsiadm (@args) {
    my %option = map { $args[$_] => $args[ $_ + 1 ] // '' } keys @args;
    my ($portal, $iface, $operation) = map { $_ // '' } @option{qw(-p -I -o)};
    if ($option{-m} eq 'session') {
        my ($session) = grep { $_->{id} == $option{-r} } sessions();
        return add_session($session->{portal}) if $operation eq 'new';
        fail('a session was ended while in use') if paths($session);
        remove_tree($session->{dir});
        return (0, '');
    }
    return forget_sessions() if !$portal;
    $logins++ if exists $option{'--login'};
    $records{$portal} = { %conf, iface => $iface } if $operation eq 'new';    # one file for both transports
    my $record = $records{$portal};
    return (21, 'No records found') if !$record || ($iface || $record->{iface}) ne $record->{iface};
    return $refused{"$iface $portal"} ? (8, 'timed out') : add_session($portal) if exists $option{'--login'};
    delete $records{$portal} if $operation eq 'delete';
    $record->{ $args[ $_ + 1 ] } = $args[ $_ + 3 ] for grep { $args[$_] eq '-n' } keys @args;
    return (0, join "\n", map { "$_ = $record->{$_}" } keys %$record);
}

sub command ($program, @args) {
    return iscsiadm(@args) if $program eq 'iscsiadm';
    return (any { $_->{portal} eq $narrow && $args[-1] =~ /sd$_->{id}_/ } sessions()) ? (124, '') : (0, '') if $program eq 'timeout';
    return (0, "  PR generation=0x1, registered reservation keys:\n$keys") if $program eq 'mpathpersist';
    push @reloads, -e "$root/etc/multipath/conf.d/zz-isergate-move.conf" ? 'moving' : 'settled' if $args[0] eq 'reconfigure';
    return (0, join "\n", map { "$_->{name} " . ($_->{works} ? 'ready active' : 'faulty failed') } mapped()) if $args[0] eq 'show';
    for my $old (grep { "@args" eq "del path $_->{name}" } mapped()) {
        unlink "$root/sys/block/dm-$old->{lun}/slaves/$old->{name}";
        fail('a disk has lost its last working path to a node') if !any { $_->{works} && "@$_{qw(lun node)}" eq "@$old{qw(lun node)}" } mapped();
    }
    return (0, '');
}

sub attribute ($file, $text) {
    return remove_tree(dirname($file)) if $file =~ m{/delete\z};
    my ($n) = $file =~ m{/host(\d+)/scan\z} or return $write->($file, $text);
    my ($lun) = $text =~ /(\d+)/;
    my ($device, $naa) = ("sys/class/iscsi_session/session$n/device/target0/$n:0:0:$lun", attachment($lun)->{naa});
    return put(
        "$device/wwid" => "naa.$naa", "$device/block/sd${n}_$lun/dev" => '',
        "sys/block/dm-$lun/slaves/sd${n}_$lun" => '', "sys/block/dm-$lun/dm/uuid" => "mpath-3$naa", "sys/block/dm-$lun/size" => 1,
    );
}

# Once $steps has run out, nothing has an effect any more, as after a kill.
sub step ($code) { return sub (@args) { $steps-- > 0 ? $code->(@args) : die "killed\n" } }

{
    no warnings qw(once redefine);
    *Isergate::Host::run = step(\&command);
    *Isergate::Host::write_file = *Isergate::Restore::write_file = step(\&attribute);
    *Isergate::Host::await_map = *Isergate::Restore::await_map = sub (@) { return };    # it needs a block device
    *Isergate::Host::interface_to = sub (@) { return $route };
    *Isergate::Restore::wait_for = sub ($seconds, $condition) { return $condition->(0) };
}

sub portal ($address, @transports) { return { node => substr($address, 0, 1), address => $address, transports => \@transports, online => 1 } }

# Makes a RoCE host without sessions.
sub new_host (@portals) {
    ($root) = ($Isergate::Host::ROOT) = tempdir(CLEANUP => 1) =~ /(.*)/;
    ($keys, $steps, $warnings, $route, $narrow, $logins, %records, %broken, %refused) = ('', 1e6, '', 'eth1', '', 0);
    $portals = @portals ? \@portals : [map { portal($_, qw(iser tcp)) } qw(a:1 b:1)];
    return put('sys/class/infiniband/a/ports/1/state' => '4: ACTIVE', 'sys/class/infiniband/a/ports/1/gid_attrs/ndevs/0' => 'eth1', 'run/x' => '');
}

sub add_disks ($setting = 'auto') {
    Isergate::Host::add_disk(attachment($_), [attachment(0), attachment(1)], $setting) for 0, 1;
    return;
}

# Makes a RoCE host with two disks, whose iSER login at the first node has failed.
sub fall_back (@portals) {
    new_host(@portals);
    %refused = ('iser a:1' => 1);
    add_disks();
    %refused = ();
    return;
}

# Returns whether work is left. It skips the pause between attempts.
sub restore ($setting = 'auto', $may_move = 1) {
    utime 0, 0, files("$root/run/isergate-proxmox.attempts/*");
    return restore_sessions(attachment(), $setting, $may_move);
}

sub has_sessions ($want, $name) {
    my @sessions = sessions();
    my @got = map { "$_->{transport} $_->{portal} " . read_file("$_->{connection}/recv_tmo") . '/' . read_file("$_->{connection}/ping_tmo") } @sessions;
    my %ifaces = map { $_->{portal} => $_->{iface} } @sessions;
    return is_deeply([join(', ', sort @got), { map { $_ => $records{$_}{iface} } keys %records }, scalar mapped()], [$want, \%ifaces, 2 * @got], $name);
}

sub use_default_timers () {
    $write->($_, 5) for files("$root/sys/class/iscsi_connection/*/*_tmo");
    $_->@{ $INTERVAL, $TIMEOUT } = (5, 5) for values %records;
    return;
}

my ($MIXED, $ISER) = ('iser b:1 1/3, tcp a:1 1/3', 'iser a:1 1/3, iser b:1 1/3');
%conf = ($INTERVAL => 5, $TIMEOUT => 5);
local $Isergate::Restore::BUDGET_SECONDS = 1e6;

fall_back();
has_sessions($MIXED, 'a fallback');
like($warnings, qr/falling back to TCP: a:1 over iser: timed out/);
%refused = ('iser a:1' => 1);
ok(restore(), 'iSER still fails');
%refused = ();
ok(restore_sessions(attachment(), 'auto', 1), 'the next attempt waits');
$keys = '    0xabc';
restore();
like($warnings, qr/persistent reservations/);
($keys, %broken) = ('', tcp => 1, iser => 1);
restore();
like($warnings, qr/has no working path/);
%broken = ();
restore('auto', 0);
has_sessions($MIXED, 'nothing has changed so far');
%broken = (iser => 1);
ok(restore(), 'the old path stays while the new one fails');
%broken = ();
ok(!restore(), 'no work is left');
has_sessions($ISER, 'the recovery');
restore('tcp');
has_sessions('tcp a:1 1/3, tcp b:1 1/3', 'a change of the option');
@reloads = ();
restore('iser');
is("@reloads", 'moving settled', 'multipath leaves the first iSER path idle');

fall_back(portal('a:1', 'iser'), portal('a:2', 'tcp'), portal('b:1', 'iser'));
has_sessions('iser b:1 1/3, tcp a:2 1/3', 'a fallback to another port');
$records{'a:2'}{$TIMEOUT} = 9;
restore();
has_sessions('iser a:1 1/9, iser b:1 1/3', "an administrator's timer follows the path");

{
    local $conf{$INTERVAL} = 20;
    fall_back();
    has_sessions($MIXED =~ s{1/}{20/}gr, 'a timer in iscsid.conf stays');
}

for (my ($limit, $killed) = (1, 1); $killed; $limit++) {
    fall_back();
    use_default_timers();
    $steps = $limit;
    $killed = !eval { restore(); $steps >= 0 };
    $steps = 1e6;
    restore();
    has_sessions($ISER, "killed after step $limit");
}

my $TCP = 'tcp a:1 1/3, tcp b:1 1/3';
for my $case (
    ['all works', sub { }, $ISER, 2, qr/\A\z/],
    ['another network', sub { $route = 'eth2' }, $TCP, 2, qr/\A\z/],
    ['one MTU is wrong', sub { $narrow = 'b:1' }, $TCP, 4, qr/\A.*a large read from b:1 has failed.*\n\z/],
    ['every login fails', sub { %refused = ('iser a:1' => 1, 'iser b:1' => 1) }, $TCP, 4, qr/\A.*no login has succeeded.*\n\z/],
) {
    my ($name, $fault, $sessions, $count, $says) = @$case;
    new_host();
    $fault->();
    add_disks();
    ok(!restore(), "$name: no work is left");
    has_sessions($sessions, "$name: a new host");
    is($logins, $count, "$name: the logins");
    like($warnings, $says, "$name: the warnings");
}

new_host();
add_disks('tcp');
remove_tree("$root/var");    # as with an earlier release
add_disks();
restore();
has_sessions($TCP, 'a TCP host is not moved');
like($warnings, qr/\A.*iSER is available.*\n\z/, 'it is told once');
forget_sessions();
add_disks();
has_sessions($TCP, 'nor is it moved by a reboot');

new_host();
add_disks();
forget_sessions();
$route = 'eth2';
add_disks();
has_sessions($TCP, 'an iSER host without its route');
$route = 'eth1';
restore();
has_sessions($ISER, 'it returns with the route');

for (my ($limit, $killed) = (1, 1); $killed; $limit++) {
    new_host();
    ($narrow, $steps) = ('a:1', $limit);
    $killed = !eval { add_disks(); $steps >= 0 };
    $steps = 1e6;
    add_disks();
    has_sessions($TCP, "a trial killed after step $limit");
}

done_testing();
