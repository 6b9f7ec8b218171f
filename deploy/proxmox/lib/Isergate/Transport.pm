package Isergate::Transport;

# Decides which transport the host uses for a target, and at which portals.

use v5.36;

use Exporter qw(import);
use List::Util qw(any uniq);

our @EXPORT_OK = qw(choose_transport is_at routes);

sub offers ($portal, $transport) { return any { $_ eq $transport } $portal->{transports}->@* }

# A portal whose fabrics are unknown may have any.
sub shares_fabric ($portal, $fabrics) {
    my %own = map { $_ => 1 } @$fabrics;
    return offers($portal, 'iser') && any { $own{$_} } @{ $portal->{fabrics} // $fabrics };
}

sub is_at ($session, $portal) { return $session->{portal} eq lc $portal->{address} =~ tr/[]//dr }

# Decides once for the whole host. 'auto' means iSER if an active port is on the fabric of a portal.
# Unknown fabrics, as of an offline node, count only if all are unknown. A host that has an iSER
# session remains an iSER host while its port is down.
sub choose_transport ($setting, $portals, $fabrics, $sessions) {
    return $setting if $setting ne 'auto';
    return 'iser' if any { $_->{transport} eq 'iser' } @$sessions;
    my @known = grep { offers($_, 'iser') && $_->{fabrics} } @$portals;
    return (any { shares_fabric($_, $fabrics) } @known ? @known : @$portals) ? 'iser' : 'tcp';
}

# Describes how the host reaches each node:
#   transport  the one that the host is meant to use
#   portals    all of the node's
#   lacking    the portals that should have a session with that transport, but have none
#   fallback   the portals to use with TCP while the node has no other session
#   right      the sessions that should stay
#   wrong      the node's other sessions
sub routes ($setting, $portals, $fabrics, $sessions) {
    my $transport = choose_transport($setting, $portals, $fabrics, $sessions);
    my $may_fall_back = $setting eq 'auto' && $transport eq 'iser';
    my @routes;
    for my $node (uniq map { $_->{node} } @$portals) {
        my @own = grep { $_->{node} eq $node } @$portals;
        my %route = (transport => $transport, portals => \@own, map { $_ => [] } qw(lacking fallback right wrong));
        for my $portal (@own) {
            my @here = grep { is_at($_, $portal) } @$sessions;
            my @right = grep { $_->{transport} eq $transport } @here;
            my $usable = $may_fall_back ? shares_fabric($portal, $fabrics) : offers($portal, $transport);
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
