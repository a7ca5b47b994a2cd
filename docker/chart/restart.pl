# hold SET...: keeps Kubernetes from replacing the pods of these StatefulSets.
# restart SET...: replaces their outdated pods, each only while all others are ready.
# It runs in the postgres image, which has Perl and OpenSSL, so the chart needs no further image.
use strict;
use warnings;
use IPC::Open2;
use JSON::PP;
use POSIX 'strftime';

my ($task, @sets) = @ARGV;
my $account = $ENV{SERVICE_ACCOUNT_DIR} // '/var/run/secrets/kubernetes.io/serviceaccount';
my $namespace = 'namespaces/' . from_account('namespace');
$| = 1;
$SIG{PIPE} = 'IGNORE';
# The first process of a container ignores signals for which it has no handler.
$SIG{TERM} = sub { exit 1 };

sub from_account {
    open my $file, '<', "$account/$_[0]" or die "cannot read $account/$_[0]: $!\n";
    return <$file> =~ s/\s+//r;
}

# Returns the answer of the API server, or nothing if there is no such object.
sub api {
    my ($method, $path, $body) = @_;
    my ($host, $port) = @ENV{qw(KUBERNETES_SERVICE_HOST KUBERNETES_SERVICE_PORT)};
    my $address = $host =~ /:/ ? "[$host]:$port" : "$host:$port";
    my @verify = ($host =~ /:|^[\d.]+\z/ ? qw(-noservername -verify_ip) : '-verify_hostname', $host);
    my @client = (qw(timeout 30 openssl s_client -quiet -verify_quiet -verify_return_error), @verify);
    my $client = open2(my $from, my $to, @client, '-CAfile', "$account/ca.crt", '-connect', $address);
    my $type = $method eq 'PATCH' ? 'merge-patch+json' : 'json';
    $body = $body ? encode_json($body) : '';
    print $to join "\r\n", "$method $path HTTP/1.0", "Host: $address", 'Authorization: Bearer ' . from_account('token'),
        "Content-Type: application/$type", 'Content-Length: ' . length $body, '', $body;
    close $to;
    my $reply = join '', <$from>;
    waitpid $client, 0;
    my ($status, $answer) = $reply =~ m{^HTTP/\S+ (\d+).*?\r\n\r\n(.*)}s or die "$address does not answer\n";
    return if $status == 404;
    return decode_json($answer) if $status < 300;
    die "$method $path: $status $answer\n" if $status != 401 && $status != 403;
    print "$method $path: $status $answer\nhint: this job has lost its rights; repeat the helm command\n";
    exit 1;
}

# The API server refuses OnDelete beside the defaults that it has given to RollingUpdate, and Helm leaves those there.
sub hold {
    my $strategy = { spec => { updateStrategy => { type => 'OnDelete', rollingUpdate => undef } } };
    api('PATCH', "/apis/apps/v1/$namespace/statefulsets/$_", $strategy) for @sets;
}

sub is_up {
    my ($pod, $seconds) = @_;
    return 0 if !$pod || $pod->{metadata}{deletionTimestamp};
    my ($ready) = grep { $_->{type} eq 'Ready' && $_->{status} eq 'True' } @{ $pod->{status}{conditions} // [] };
    return $ready && $ready->{lastTransitionTime} le strftime('%Y-%m-%dT%H:%M:%SZ', gmtime(time - $seconds));
}

# Takes one step. Dies with what it waits for, unless all pods are ready and up to date.
sub restart {
    my @specs = map { api('GET', "/apis/apps/v1/$namespace/statefulsets/$_") // die "there is no StatefulSet $_\n" } @sets;
    my $release = $specs[0]{metadata}{labels}{'app.kubernetes.io/instance'};
    my $list = api('GET', "/api/v1/$namespace/pods?labelSelector=app.kubernetes.io/instance%3D$release");
    my %pods = map { $_->{metadata}{name} => $_ } @{ $list->{items} };
    my (@down, @outdated);
    for my $set (@specs) {
        my ($metadata, $spec, $status) = @{$set}{qw(metadata spec status)};
        die "waiting until Kubernetes has seen the change of $metadata->{name}\n"
            if ($status->{observedGeneration} // 0) < $metadata->{generation};
        for my $name (map { "$metadata->{name}-$_" } reverse 0 .. $spec->{replicas} - 1) {
            my $pod = $pods{$name};
            push @down, $name if !is_up($pod, $spec->{minReadySeconds} // 0);
            next if !$pod || $pod->{metadata}{deletionTimestamp};
            push @outdated, $name if $pod->{metadata}{labels}{'controller-revision-hash'} ne $status->{updateRevision};
        }
    }
    return if !@down && !@outdated;
    # The only pod that is down may go too: the upgrade may be its cure.
    my ($next) = grep { !@down || "@down" eq $_ } @outdated;
    die "waiting until these pods are ready: @down\n" if !$next;
    # An eviction obeys the PodDisruptionBudget, so it cannot meet the drain of a machine.
    api('POST', "/api/v1/$namespace/pods/$next/eviction", {
        apiVersion => 'policy/v1',
        kind => 'Eviction',
        metadata => { name => $next },
        deleteOptions => { preconditions => { uid => $pods{$next}{metadata}{uid} } },
    });
    die "restarting $next\n";
}

my $said = '';
until (eval { $task eq 'hold' ? hold() : restart(); 1 }) {
    print $@ if $@ ne $said;
    $said = $@;
    sleep 1;
}
