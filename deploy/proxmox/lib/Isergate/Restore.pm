package Isergate::Restore;

# Replaces sessions while their disks are in use: those on the wrong transport, and those without
# our timers, which only a login can set. Each disk gets its new path before it loses the old one.
# Call it under the host's lock.

use v5.36;

use Exporter qw(import);
use File::Basename qw(dirname);
use File::Path qw(make_path);
use List::Util qw(any first min);

use Isergate::Host qw(
    await_map device files has_default_timers host_file host_routes iface_of login map_of must_run on_record paths
    portal_address read_file read_timers scan_lun sessions wait_for write_file write_record
);
use Isergate::Transport qw(is_at);

our @EXPORT_OK = qw(restore_sessions);

# pvestatd waits for this work, so a call starts no replacement after $BUDGET_SECONDS, and the pause
# between attempts doubles.
our $BUDGET_SECONDS = 10;
our $DRAIN_SECONDS = 5;
my $MOVE_FILE = '/etc/multipath/conf.d/zz-isergate-move.conf';
my $FIRST_PAUSE = 30;
my $LAST_PAUSE = 600;

# Replaces the outdated sessions of an attachment's target, one at a time, and warns of failures.
# Without $may_move, each keeps its transport. Returns whether any is left.
sub restore_sessions ($attachment, $setting, $may_move) {
    my ($deadline, %seen) = time + $BUDGET_SECONDS;
    while (my $job = first { !$seen{ $_->{key} }++ && $_->{run} } jobs($attachment, $setting, $may_move)) {
        last if time > $deadline;
        attempt($job);
    }
    return scalar jobs($attachment, $setting, $may_move);
}

# Returns the replacements that are needed. Those that are possible now have "run".
sub jobs ($attachment, $setting, $may_move) {
    my @jobs;
    for my $route (host_routes($attachment, $setting)) {
        my $add = sub ($old, $purpose, $run) {
            return if $old->{iface} ne iface_of($old->{transport});    # an administrator has bound it to an interface
            push @jobs, { old => $old, purpose => $purpose, run => $run, key => "$old->{id}.$purpose" =~ tr/ /-/r };
        };
        my $can_log_in = any { $_->{online} } $route->{lacking}->@*;
        my $can_move = $can_log_in || any { $_->{up} } $route->{right}->@*;
        for my $old ($may_move ? $route->{wrong}->@* : ()) {
            $add->($old, "move to $route->{transport}", $can_move && sub { preferring_old_paths($route, $old, sub { move($attachment, $route, $old) }) });
        }
        for my $old ($route->{right}->@*, $route->{wrong}->@*) {
            next if !has_default_timers($old, address_of($route, $old));
            $add->($old, 'set the timers', $old->{up} && sub { renew($attachment, $route, $old) });
        }
    }
    return @jobs;
}

sub address_of ($route, $session) { return portal_address(first { is_at($session, $_) } $route->{portals}->@*) }

# Runs a job, unless the last attempt at its portal is too recent. The file holds the pause.
sub attempt ($job) {
    my $old = $job->{old};
    make_path(my $dir = host_file('/run/isergate-proxmox.attempts'));
    my ($name) = "$old->{target} $old->{portal} $job->{purpose}" =~ s/[^\w.:]/-/gar =~ /(.*)/;
    my ($pause) = read_file("$dir/$name") =~ /\A(\d+)\z/a;
    my $age = $pause && abs(time - (stat "$dir/$name")[9]);
    return if $pause && $age < $pause;
    my $next_pause = $pause && $age < 2 * $LAST_PAUSE ? min(2 * $pause, $LAST_PAUSE) : $FIRST_PAUSE;
    write_file("$dir/$name", $next_pause);
    eval { check_movable($old); $job->{run}->(); 1 } and return;
    warn "isergate: cannot replace the $old->{transport} session at $old->{portal} to $job->{purpose}, which will be retried: "
        . ($@ =~ s/\Aisergate: //r);
    return;
}

# Dies if a new session would harm one of a session's disks.
sub check_movable ($old) {
    my $working = working_devices();
    for my $naa (grep { $_ } map { $_->{naa} } paths($old)) {
        # A disk that the gateway has taken away may have queued writes, which must get no new path.
        my $map = map_of($naa);
        die "disk $naa has no working path\n" if !$map || !any { -e "$map/slaves/$_" } keys %$working;
        die "disk $naa uses persistent reservations, which would lock a new session out: stop or migrate its guest\n"
            if must_run(qw(mpathpersist --in --read-keys), device($naa)) =~ /^\s*0x/m;
    }
    return;
}

# Runs a move to iSER while multipath leaves new paths idle. A request that was queued for TCP can have
# gaps between its buffers, and would hang on most adapters. So the first iSER path stays idle for
# $DRAIN_SECONDS, while the old paths complete those requests. Later ones have no gaps.
sub preferring_old_paths ($route, $old, $move) {
    my $file = host_file($MOVE_FILE);
    my $disks = () = paths($old);
    my $maps_fit = any { $_->{transport} eq 'iser' && $disks <= (() = paths($_)) } sessions($old->{target});
    my $first_iser_path = $route->{transport} eq 'iser' && !$maps_fit;
    return $move->() if !$first_iser_path && !-e $file;
    make_path(dirname($file));
    write_file($file, <<~'END');
        # Written by isergate-proxmox during a move to iSER. The next move removes this file.
        devices {
            device {
                vendor "ISERGATE"
                product ".*"
                path_grouping_policy failover
                detect_pgpolicy no
            }
        }
        END
    my $moved = eval { must_run(qw(multipathd reconfigure)); $move->(); 1 };
    my $error = $@ =~ s/\n\z//r;
    unlink $file;
    must_run(qw(multipathd reconfigure));
    die "$error\n" if !$moved;
    return;
}

# Replaces a session by one with the route's transport.
sub move ($attachment, $route, $old) {
    my $address = address_of($route, $old);
    my $timers = read_timers($old->{target}, $address);
    my @failures = map { login($old->{target}, $_, $route->{transport}, $attachment->{chap}, $timers) }
        grep { $_->{online} } $route->{lacking}->@*;
    my @next = grep {
        my $session = $_;
        $session->{up} && $session->{transport} eq $route->{transport} && any { is_at($session, $_) } $route->{portals}->@*
    } sessions($old->{target});
    die join('; ', @failures, 'no new session is up') . "\n" if !@next;
    return hand_over($old, $address, @next);
}

# Returns the other sessions with the same portal and transport.
sub twins ($old) {
    return grep { $_->{id} != $old->{id} && "@$_{qw(portal transport)}" eq "@$old{qw(portal transport)}" } sessions($old->{target});
}

# Replaces a session by a second one at the same portal.
sub renew ($attachment, $route, $old) {
    my $address = address_of($route, $old);
    if (!twins($old)) {
        write_record($old->{target}, $address, $old->{transport}, $attachment->{chap}, read_timers($old->{target}, $address));
        must_run(qw(iscsiadm -m session -r), $old->{id}, qw(-o new));
    }
    my @next = grep { $_->{up} } twins($old) or die "no new session is up\n";
    return hand_over($old, $address, @next);
}

# Returns the block devices that have passed multipathd's check, and not failed since.
sub working_devices () {
    return { map { /\A(\w+) +ready +(?!failed)\w/a ? ($1 => 1) : () } split /\n/, must_run(qw(multipathd show paths raw format), '%d %T %t') };
}

sub device_name ($path) { return first { 1 } map { m{(\w+)\z}a } files("$path->{dir}/block/*") }

# Gives each disk of the old session a path on the next ones, and then ends the old session. After
# a failure all sessions stay, and a repetition continues.
sub hand_over ($old, $address, @next) {
    my @disks = grep { $_->{naa} } paths($old);
    my %added;
    for my $disk (@disks) {
        $added{ $disk->{naa} } = [map { add_path($_, $disk) } @next];
    }
    for my $disk (@disks) {
        my @added = $added{ $disk->{naa} }->@*;
        await_map($disk->{naa}, @added);
        wait_for(30, sub (@) { my $now = working_devices(); any { $now->{ device_name($_) } } @added })
            or die "the new path of disk $disk->{naa} does not work\n";
    }
    sleep $DRAIN_SECONDS if -e host_file($MOVE_FILE);
    remove_path($_) for @disks;
    my $shares_record = twins($old);
    must_run(qw(iscsiadm -m session -r), $old->{id}, '--logout');

    # This fails if the next session's record has taken the place of the old one.
    Isergate::Host::run(on_record($old->{target}, $address, $old->{transport}), qw(-o delete)) if !$shares_record;
    return;
}

# Returns a session's device for the disk that $disk is a device of.
sub add_path ($session, $disk) {
    my $find = sub () { first { $_->{lun} == $disk->{lun} } paths($session) };
    scan_lun($session, $disk->{lun}) if !$find->();
    my $path = $find->();
    die "LUN $disk->{lun} at $session->{portal} is not disk $disk->{naa}\n" if !$path || $path->{naa} ne $disk->{naa};
    return $path;
}

# Deletes a device once it has left its map, which lets its commands complete.
sub remove_path ($path) {
    my ($map, $name) = (map_of($path->{naa}), device_name($path));
    if ($name && -e "$map/slaves/$name") {
        my (undef, $reply) = Isergate::Host::run(qw(multipathd del path), $name);
        wait_for(30, sub (@) { !-e "$map/slaves/$name" }) or die "multipathd has not released $name: $reply\n";
    }
    write_file("$path->{dir}/delete", 1);
    return;
}

1;
