package Isergate::Transport;

# Decides which transport the host uses for a target, and at which portals. The functions take
# these facts about the host:
#   setting     auto, iser or tcp
#   portals     the gateway's
#   reach       by a portal's address, the fabrics of the active RDMA ports through which its route leaves
#   sessions    those to the target
#   remembered  the transport that the host has used, $ON_TRIAL or ''

use v5.36;

use Exporter qw(import);
use List::Util qw(any uniq);

our @EXPORT_OK = qw(candidates choose_transport is_at is_new routes $ON_TRIAL);

# This is remembered during a trial, so that the sessions of an interrupted one prove nothing.
our $ON_TRIAL = 'trial';

sub offers ($portal, $transport) { return any { $_ eq $transport } $portal->{transports}->@* }

# A portal whose fabrics are unknown may have any.
sub shares_fabric ($host, $portal) {
    my %own = map { $_ => 1 } ($host->{reach}{ $portal->{address} } // [])->@*;
    return offers($portal, 'iser') && any { $own{$_} } @{ $portal->{fabrics} // [keys %own] };
}

# Returns the portals at which iSER should work. Unknown fabrics, as of an offline node, count only if
# all are unknown.
sub candidates ($host) {
    my @known = grep { offers($_, 'iser') && $_->{fabrics} } $host->{portals}->@*;
    return grep { shares_fabric($host, $_) } @known ? @known : $host->{portals}->@*;
}

sub has_session ($host, $transport) { return any { $_->{transport} eq $transport } $host->{sessions}->@* }

sub uses_iser ($host) { return has_session($host, 'iser') && $host->{remembered} ne $ON_TRIAL }

# Returns whether the host has not chosen a transport yet.
sub is_new ($host) { return $host->{remembered} !~ /\A(?:iser|tcp)\z/ && !has_session($host, 'tcp') && !uses_iser($host) }

sub is_at ($session, $portal) { return $session->{portal} eq lc $portal->{address} =~ tr/[]//dr }

# Decides once for the whole host. With 'auto', a host that has an iSER session remains an iSER host
# while its port is down. No other is moved to iSER: a new host gets there by a trial.
sub choose_transport ($host) {
    return $host->{setting} if $host->{setting} ne 'auto';
    return 'iser' if uses_iser($host);
    my $expects_iser = $host->{remembered} eq 'iser' || !any { offers($_, 'tcp') } $host->{portals}->@*;
    return $expects_iser && candidates($host) ? 'iser' : 'tcp';
}

# Describes how the host reaches each node:
#   transport  the one that the host is meant to use
#   portals    all of the node's
#   lacking    the portals that should have a session with that transport, but have none
#   fallback   the portals to use with TCP while the node has no other session
#   right      the sessions that should stay
#   wrong      the node's other sessions
sub routes ($host) {
    my ($setting, $portals, $sessions) = $host->@{qw(setting portals sessions)};
    my $transport = choose_transport($host);
    my $may_fall_back = $setting eq 'auto' && $transport eq 'iser';
    my @routes;
    for my $node (uniq map { $_->{node} } @$portals) {
        my @own = grep { $_->{node} eq $node } @$portals;
        my %route = (transport => $transport, portals => \@own, map { $_ => [] } qw(lacking fallback right wrong));
        for my $portal (@own) {
            my @here = grep { is_at($_, $portal) } @$sessions;
            my @right = grep { $_->{transport} eq $transport } @here;
            my $usable = $may_fall_back ? shares_fabric($host, $portal) : offers($portal, $transport);
            push $route{right}->@*, @right;
            push $route{wrong}->@*, grep { $_->{transport} ne $transport } @here;
            push $route{lacking}->@*, $portal if $usable && !@right;
            push $route{fallback}->@*, $portal if $may_fall_back && offers($portal, 'tcp');
        }
        push @routes, \%route;
    }
    return @routes;
}

1;
