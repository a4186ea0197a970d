# Print an optspec for argparse to handle cmd's options that are independent of any subcommand.
function __fish_larder_global_optspecs
    string join \n v/version bind= bind-source-addr= port= memcached-port= admin-port= tcp-backlog= socket-mark-id= tcp-keepalive= timeout= unixsocket= unixsocketperm= unixsocketgroup= tls-port= tls-cert-file= tls-key-file= tls-key-file-pass= tls-client-cert-file= tls-client-key-file= tls-client-key-file-pass= tls-ca-cert-file= tls-ca-cert-dir= tls-auth-clients= tls-auth-clients-user= tls-protocols= tls-ciphers= tls-ciphersuites= tls-prefer-server-ciphers= tls-session-caching= tls-session-cache-size= tls-session-cache-timeout= tls-replication= tls-cluster= tls-sites= protected-mode= requirepass= metrics-without-password= user= aclfile= acl-pubsub-default= acllog-max-len= enable-debug-command= enable-protected-configs= rename-command= daemonize= pidfile= supervised= workers= io-uring= server_cpulist= oom-score-adj= oom-score-adj-values= databases= cluster-databases= dir= shutdown-timeout= rule= origins= save= dbfilename= snapshot-every= snapshot-keep= load= salvage= rdb-version-check= rdbcompression= rdbchecksum= stop-writes-on-bgsave-error= shutdown-on-sigint= shutdown-on-sigterm= appendonly= appendfsync= appendfilename= appenddirname= auto-aof-rewrite-percentage= auto-aof-rewrite-min-size= aof-load-truncated= aof-load-corrupt-tail-max-size= warm= serve-while-warming= warm-every= warm-keys= warm-memory= warm-values= warm-age-max= maxclients= client-output-buffer-limit= client-query-buffer-limit= proto-max-bulk-len= maxmemory-clients= maxmemory= maxmemory-policy= evict-by-load-time= compress-values= maxmemory-samples= lfu-log-factor= lfu-decay-time= tracking-table-max-keys= loglevel= logfile= log-format= hide-user-data-from-log= syslog-enabled= syslog-ident= syslog-facility= otlp-endpoint= slowlog-log-slower-than= busy-reply-threshold= slowlog-max-len= commandlog-request-larger-than= commandlog-reply-larger-than= commandlog-large-request-max-len= commandlog-large-reply-max-len= hotkeys-top-k= latency-monitor-threshold= latency-tracking= latency-tracking-info-percentiles= notify-keyspace-events= hash-max-listpack-entries= hash-max-listpack-value= list-max-listpack-size= set-max-intset-entries= set-max-listpack-entries= set-max-listpack-value= zset-max-listpack-entries= zset-max-listpack-value= hll-sparse-max-bytes= stream-node-max-bytes= stream-node-max-entries= stream-idmp-duration= stream-idmp-maxsize= replicaof= masterauth= masteruser= replica-read-only= replica-serve-stale-data= replica-priority= replica-announced= replica-announce-ip= replica-announce-port= repl-backlog-size= repl-backlog-ttl= repl-timeout= repl-ping-replica-period= min-replicas-to-write= min-replicas-max-lag= durability= durability-timeout= cluster-enabled= cluster-nodes= join= bus-port= cluster-secret= cluster-replicas= cluster-announce-ip= cluster-announce-port= cluster-announce-tls-port= cluster-announce-bus-port= cluster-weight= cluster-zone= cluster-node-timeout= cluster-abandon-after= cluster-hand-over= cluster-allow-reads-when-down= routing= forward-port= forward-timeout= cluster-witness= site= site-peer= site-user= site-password= site-memory= site-sync-rate= site-clock-difference-max= site-flushes-cross= site-catch-up-timeout= h/help
end

function __fish_larder_needs_command
    # Figure out if the current invocation already has a command.
    set -l cmd (commandline -opc)
    set -e cmd[1]
    argparse -s (__fish_larder_global_optspecs) -- $cmd 2>/dev/null
    or return
    if set -q argv[1]
        # Also print the command, so this can be used to figure out what it is.
        echo $argv[1]
        return 1
    end
    return 0
end

function __fish_larder_using_subcommand
    set -l cmd (__fish_larder_needs_command)
    test -z "$cmd"
    and return 1
    contains -- $cmd[1] $argv
end

complete -c larder -n "__fish_larder_needs_command" -l bind -d 'The addresses to listen on' -r -f
complete -c larder -n "__fish_larder_needs_command" -l bind-source-addr -d 'The IP address from which the node connects to its primary, other nodes and the targets of MIGRATE; empty lets the system choose' -r -f
complete -c larder -n "__fish_larder_needs_command" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_needs_command" -l memcached-port -d 'The TCP port for memcached clients; 0 means none' -r -f
complete -c larder -n "__fish_larder_needs_command" -l admin-port -d 'The TCP port for monitoring over HTTP; 0 means none' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tcp-backlog -d 'The length of the queue of connections waiting to be accepted' -r -f
complete -c larder -n "__fish_larder_needs_command" -l socket-mark-id -d 'The mark of listening TCP sockets and their connections, for routing and firewall rules; 0 means none' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tcp-keepalive -d 'How long a connection may be silent before the kernel probes it; 0 disables probes' -r -f
complete -c larder -n "__fish_larder_needs_command" -l timeout -d 'How long a client may be idle before it is disconnected; 0 means forever' -r -f
complete -c larder -n "__fish_larder_needs_command" -l unixsocket -d 'A Unix socket for clients on the same machine; empty means none' -r -f
complete -c larder -n "__fish_larder_needs_command" -l unixsocketperm -d 'The permissions of the Unix socket as an octal number, such as 770; 0 leaves them to the process\'s umask' -r -f
complete -c larder -n "__fish_larder_needs_command" -l unixsocketgroup -d 'The group of the Unix socket, by name or number; empty means that of the process, whose user must be a member' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tls-port -d 'The TCP port for clients with TLS; 0 means none' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tls-cert-file -d 'The node\'s certificate: a PEM file that also has the intermediate certificates, if there are any' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tls-key-file -d 'The private key of the certificate: a PEM file' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tls-key-file-pass -d 'The password of the private key, if it is encrypted' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tls-client-cert-file -d 'The certificate for connections to other nodes; empty means `tls-cert-file`' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tls-client-key-file -d 'The private key of `tls-client-cert-file`' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tls-client-key-file-pass -d 'The password of `tls-client-key-file`, if it is encrypted' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tls-ca-cert-file -d 'The CA certificates used to verify clients and other nodes: a PEM file' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tls-ca-cert-dir -d 'A folder of CA certificates in PEM files' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tls-auth-clients -d 'Whether clients need a certificate' -r -f -a "no\t''
yes\t''
optional\t''"
complete -c larder -n "__fish_larder_needs_command" -l tls-auth-clients-user -d 'Log clients in as the user that their certificate names, without a password: by its common name, or by a URI among its alternative names' -r -f -a "CN\t''
URI\t''
off\t''"
complete -c larder -n "__fish_larder_needs_command" -l tls-protocols -d 'The protocol versions to accept: TLSv1.2, TLSv1.3 or both; empty means both' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tls-ciphers -d 'The ciphers for TLS 1.2, in OpenSSL notation; empty means all that Larder supports' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tls-ciphersuites -d 'The ciphers for TLS 1.3, separated by colons; empty means all that Larder supports' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tls-prefer-server-ciphers -d 'Prefer the node\'s cipher order to the client\'s' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l tls-session-caching -d 'Let clients resume earlier sessions, which makes new connections cheaper' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l tls-session-cache-size -d 'The maximum number of sessions to remember; 0 means the built-in limit of 1,048,576' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tls-session-cache-timeout -d 'How long a session can be resumed' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tls-replication -d 'Use TLS for connections to the primary' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l tls-cluster -d 'Use TLS for all connections between the nodes of a cluster, and for MIGRATE' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l tls-sites -d 'Use TLS for connections to other sites' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l protected-mode -d 'Without a password, reject clients from other machines, whatever the bind addresses are' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_needs_command" -l metrics-without-password -d 'Serve /metrics and /health on admin-port without the password' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l user -d 'A user and the rules for what it may do, one per line, such as user alice on >secret ~app:* +@all' -r -f
complete -c larder -n "__fish_larder_needs_command" -l aclfile -d 'A file with users, in place of user lines' -r -f
complete -c larder -n "__fish_larder_needs_command" -l acl-pubsub-default -d 'The channels that new users may use: resetchannels (none) or allchannels' -r -f -a "resetchannels\t''
allchannels\t''"
complete -c larder -n "__fish_larder_needs_command" -l acllog-max-len -d 'The maximum number of entries in ACL LOG' -r -f
complete -c larder -n "__fish_larder_needs_command" -l enable-debug-command -d 'Which connections may call DEBUG' -r -f -a "no\t''
yes\t''
local\t''"
complete -c larder -n "__fish_larder_needs_command" -l enable-protected-configs -d 'Which connections may change protected settings, such as dir, with CONFIG SET' -r -f -a "no\t''
yes\t''
local\t''"
complete -c larder -n "__fish_larder_needs_command" -l rename-command -d 'New names for commands, as pairs' -r -f
complete -c larder -n "__fish_larder_needs_command" -l daemonize -d 'Run in the background' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l pidfile -d 'A file for the process id' -r -F
complete -c larder -n "__fish_larder_needs_command" -l supervised -d 'The service manager to notify of startup and shutdown' -r -f -a "no\t''
upstart\t''
systemd\t''
auto\t''"
complete -c larder -n "__fish_larder_needs_command" -l workers -d 'The number of worker threads' -r -f
complete -c larder -n "__fish_larder_needs_command" -l io-uring -d 'Read from and write to many clients with one system call each, if the system supports io_uring' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l server_cpulist -d 'The CPUs on which all threads of the node run on Linux, such as 0,2,4-7; empty means any' -r -f
complete -c larder -n "__fish_larder_needs_command" -l oom-score-adj -d 'Whether `oom-score-adj-values` are added to the OOM score adjustment of the process (`yes` or `relative`), or replace it (`absolute`)' -r -f -a "no\t''
yes\t''
relative\t''
absolute\t''"
complete -c larder -n "__fish_larder_needs_command" -l oom-score-adj-values -d 'The OOM score adjustments for a primary, a replica and child processes, of which Larder has none' -r -f
complete -c larder -n "__fish_larder_needs_command" -l databases -d 'The number of databases for SELECT' -r -f
complete -c larder -n "__fish_larder_needs_command" -l cluster-databases -d 'Valkey\'s setting for the databases of a cluster' -r -f
complete -c larder -n "__fish_larder_needs_command" -l dir -d 'The directory for the node\'s files' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_needs_command" -l shutdown-timeout -d 'How long a shutdown waits for work in progress' -r -f
complete -c larder -n "__fish_larder_needs_command" -l rule -d 'Cache rules for key prefixes: PREFIX FIELD VALUE [FIELD VALUE ...], with one rule per line' -r -f
complete -c larder -n "__fish_larder_needs_command" -l origins -d 'A file that lists the databases and HTTP servers from which the node loads missing keys' -r -f
complete -c larder -n "__fish_larder_needs_command" -l save -d 'Save a snapshot when this many seconds have passed and this many changes have happened since the last one' -r -f
complete -c larder -n "__fish_larder_needs_command" -l dbfilename -d 'The file name of the snapshot in `dir`' -r -f
complete -c larder -n "__fish_larder_needs_command" -l snapshot-every -d 'How often to write an extra snapshot, with the time in its name; 0 means never' -r -f
complete -c larder -n "__fish_larder_needs_command" -l snapshot-keep -d 'How many `snapshot-every` snapshots to keep' -r -f
complete -c larder -n "__fish_larder_needs_command" -l load -d 'A snapshot from Larder, Redis or Valkey to load instead of the one in `dir`' -r -F
complete -c larder -n "__fish_larder_needs_command" -l salvage -d 'If the snapshot is damaged, load the part before the damage' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l rdb-version-check -d 'Which snapshots and DUMP payloads are read: all whose parts are known, or with `strict` only those in known versions of the format' -r -f -a "strict\t''
relaxed\t''"
complete -c larder -n "__fish_larder_needs_command" -l rdbcompression -d 'Compress long strings in snapshots and DUMP, which takes CPU time' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l rdbchecksum -d 'End snapshots with a checksum' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l stop-writes-on-bgsave-error -d 'Reject writes if snapshots are enabled and the last one failed' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l shutdown-on-sigint -d 'What Ctrl-C does: `default` saves if there are save points' -r -f -a "default\t''
save\t''
nosave\t''
now\t''
force\t''"
complete -c larder -n "__fish_larder_needs_command" -l shutdown-on-sigterm -d 'What SIGTERM does: `default` saves if there are save points' -r -f -a "default\t''
save\t''
nosave\t''
now\t''
force\t''"
complete -c larder -n "__fish_larder_needs_command" -l appendonly -d 'Record every write in an append-only file, so that a crash loses less than a snapshot would' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l appendfsync -d 'When writes reach the disk: about once a second (`everysec`), before the client gets its reply (`always`), or when the system decides (`no`)' -r -f -a "everysec\t''
always\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l appendfilename -d 'The prefix of the append-only files\' names' -r -f
complete -c larder -n "__fish_larder_needs_command" -l appenddirname -d 'The folder in `dir` for the append-only files' -r -f
complete -c larder -n "__fish_larder_needs_command" -l auto-aof-rewrite-percentage -d 'Rewrite the append-only file in the background when it has grown by this percentage since the last time; 0 means never' -r -f
complete -c larder -n "__fish_larder_needs_command" -l auto-aof-rewrite-min-size -d 'Never rewrite the append-only file automatically while it is smaller than this' -r -f
complete -c larder -n "__fish_larder_needs_command" -l aof-load-truncated -d 'Load an append-only file that ends in the middle of a command, as can happen after a crash' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l aof-load-corrupt-tail-max-size -d 'Cut off the damaged end of the last append-only file if it has fewer bytes than this, such as the zeros that a power failure leaves' -r -f
complete -c larder -n "__fish_larder_needs_command" -l warm -d 'Save a list of the hottest keys to hot.rdb in `dir`, and load it when the node starts' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l serve-while-warming -d 'Serve clients while the hottest keys are loading' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l warm-every -d 'How often the list is saved; 0 means only when the node stops' -r -f
complete -c larder -n "__fish_larder_needs_command" -l warm-keys -d 'The maximum number of keys in the list' -r -f
complete -c larder -n "__fish_larder_needs_command" -l warm-memory -d 'The maximum memory used by the keys in the list' -r -f
complete -c larder -n "__fish_larder_needs_command" -l warm-values -d 'Save the values, too' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l warm-age-max -d 'A list older than this is not loaded, because its values may be out of date; 0 means any age' -r -f
complete -c larder -n "__fish_larder_needs_command" -l maxclients -d 'The maximum number of clients' -r -f
complete -c larder -n "__fish_larder_needs_command" -l client-output-buffer-limit -d 'How many bytes of replies may be pending for a client' -r -f
complete -c larder -n "__fish_larder_needs_command" -l client-query-buffer-limit -d 'The maximum size of a client\'s incomplete requests' -r -f
complete -c larder -n "__fish_larder_needs_command" -l proto-max-bulk-len -d 'The maximum length of an argument' -r -f
complete -c larder -n "__fish_larder_needs_command" -l maxmemory-clients -d 'The maximum size of all client buffers together' -r -f
complete -c larder -n "__fish_larder_needs_command" -l maxmemory -d 'The memory limit of the node' -r -f
complete -c larder -n "__fish_larder_needs_command" -l maxmemory-policy -d 'Which keys to evict when maxmemory is reached' -r -f -a "volatile-lru\t''
volatile-lfu\t''
volatile-random\t''
volatile-ttl\t''
volatile-lrm\t''
allkeys-lru\t''
allkeys-lfu\t''
allkeys-random\t''
allkeys-lrm\t''
noeviction\t''
allkeys-larder\t''"
complete -c larder -n "__fish_larder_needs_command" -l evict-by-load-time -d 'Whether allkeys-larder keeps a key longer if clients took longer to load it' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l compress-values -d 'Whether cold strings are compressed near maxmemory, so that more keys fit' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l maxmemory-samples -d 'How many keys the sampling policies compare to evict one' -r -f
complete -c larder -n "__fish_larder_needs_command" -l lfu-log-factor -d 'How slowly the access counters of the LFU policies grow' -r -f
complete -c larder -n "__fish_larder_needs_command" -l lfu-decay-time -d 'How long it takes for the access counter of an unused key to drop by one; 0 disables this' -r -f
complete -c larder -n "__fish_larder_needs_command" -l tracking-table-max-keys -d 'The maximum number of keys tracked for client-side caching (CLIENT TRACKING); 0 means no limit' -r -f
complete -c larder -n "__fish_larder_needs_command" -l loglevel -d 'The lowest level that is logged' -r -f -a "debug\t''
verbose\t''
notice\t''
warning\t''
nothing\t''"
complete -c larder -n "__fish_larder_needs_command" -l logfile -d 'The log file; empty means standard output' -r -F
complete -c larder -n "__fish_larder_needs_command" -l log-format -d 'The format of the log: `text` for people, or `json` with one object per line' -r -f -a "text\t''
json\t''
legacy\t''
logfmt\t''"
complete -c larder -n "__fish_larder_needs_command" -l hide-user-data-from-log -d 'Keep key names, and error texts that may quote data, out of the log' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l syslog-enabled -d 'Send the log to the machine\'s syslog, too' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l syslog-ident -d 'The name of the node in syslog' -r -f
complete -c larder -n "__fish_larder_needs_command" -l syslog-facility -d 'The facility of the node\'s messages to syslog' -r -f -a "user\t''
local0\t''
local1\t''
local2\t''
local3\t''
local4\t''
local5\t''
local6\t''
local7\t''"
complete -c larder -n "__fish_larder_needs_command" -l otlp-endpoint -d 'The URL of an OpenTelemetry collector that takes OTLP over HTTP, such as http://localhost:4318; empty means no traces' -r -f
complete -c larder -n "__fish_larder_needs_command" -l slowlog-log-slower-than -d 'The minimum duration of commands in the slow log; 0 logs all commands, -1 none' -r -f
complete -c larder -n "__fish_larder_needs_command" -l busy-reply-threshold -d 'How long a script may run before other clients get BUSY; 0 means forever' -r -f
complete -c larder -n "__fish_larder_needs_command" -l slowlog-max-len -d 'The maximum number of entries in the slow log' -r -f
complete -c larder -n "__fish_larder_needs_command" -l commandlog-request-larger-than -d 'The minimum size in bytes of the requests that COMMANDLOG lists as large-request; -1 lists none' -r -f
complete -c larder -n "__fish_larder_needs_command" -l commandlog-reply-larger-than -d 'The minimum size in bytes of the replies that COMMANDLOG lists as large-reply; -1 lists none' -r -f
complete -c larder -n "__fish_larder_needs_command" -l commandlog-large-request-max-len -d 'The maximum number of entries in the log of large requests' -r -f
complete -c larder -n "__fish_larder_needs_command" -l commandlog-large-reply-max-len -d 'The maximum number of entries in the log of large replies' -r -f
complete -c larder -n "__fish_larder_needs_command" -l hotkeys-top-k -d 'The number of keys that HOTKEYS GET lists by requests per second, as in Valkey; 0 leaves it to HOTKEYS START, as in Redis' -r -f
complete -c larder -n "__fish_larder_needs_command" -l latency-monitor-threshold -d 'The minimum duration of events that LATENCY records; 0 records none' -r -f
complete -c larder -n "__fish_larder_needs_command" -l latency-tracking -d 'Keep a latency histogram for each command' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l latency-tracking-info-percentiles -d 'The percentiles that INFO latencystats reports' -r -f
complete -c larder -n "__fish_larder_needs_command" -l notify-keyspace-events -d 'Which keyspace events are published, and on which channels' -r -f
complete -c larder -n "__fish_larder_needs_command" -l hash-max-listpack-entries -d 'The maximum number of fields of a hash in the compact encoding' -r -f
complete -c larder -n "__fish_larder_needs_command" -l hash-max-listpack-value -d 'The maximum length of a field or value of a hash in the compact encoding' -r -f
complete -c larder -n "__fish_larder_needs_command" -l list-max-listpack-size -d 'The size of a list node: a number of elements, or -1 to -5 for 4, 8, 16, 32 or 64 KiB' -r -f
complete -c larder -n "__fish_larder_needs_command" -l set-max-intset-entries -d 'The maximum number of members of a set in the integer encoding' -r -f
complete -c larder -n "__fish_larder_needs_command" -l set-max-listpack-entries -d 'The maximum number of members of a set in the compact encoding' -r -f
complete -c larder -n "__fish_larder_needs_command" -l set-max-listpack-value -d 'The maximum length of a member of a set in the compact encoding' -r -f
complete -c larder -n "__fish_larder_needs_command" -l zset-max-listpack-entries -d 'The maximum number of members of a sorted set in the compact encoding' -r -f
complete -c larder -n "__fish_larder_needs_command" -l zset-max-listpack-value -d 'The maximum length of a member of a sorted set in the compact encoding' -r -f
complete -c larder -n "__fish_larder_needs_command" -l hll-sparse-max-bytes -d 'The maximum size of a HyperLogLog in the sparse encoding' -r -f
complete -c larder -n "__fish_larder_needs_command" -l stream-node-max-bytes -d 'The maximum size of a stream node; 0 means no limit' -r -f
complete -c larder -n "__fish_larder_needs_command" -l stream-node-max-entries -d 'The maximum number of entries in a stream node; 0 means no limit' -r -f
complete -c larder -n "__fish_larder_needs_command" -l stream-idmp-duration -d 'How long a new stream remembers the message IDs of `XADD IDMP`' -r -f
complete -c larder -n "__fish_larder_needs_command" -l stream-idmp-maxsize -d 'How many message IDs of each producer a new stream remembers' -r -f
complete -c larder -n "__fish_larder_needs_command" -l replicaof -d 'The primary to replicate: "HOST PORT"' -r -f
complete -c larder -n "__fish_larder_needs_command" -l masterauth -d 'The password for the primary' -r -f
complete -c larder -n "__fish_larder_needs_command" -l masteruser -d 'The user name for the primary; empty means the default user' -r -f
complete -c larder -n "__fish_larder_needs_command" -l replica-read-only -d 'Reject client writes on a replica' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l replica-serve-stale-data -d 'Serve reads while the connection to the primary is down, or a full resync is in progress' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l replica-priority -d 'The priority in INFO, for tools that choose a replica to promote: the lowest one comes first, and 0 means never' -r -f
complete -c larder -n "__fish_larder_needs_command" -l replica-announced -d 'Whether Sentinel tells clients about this replica' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l replica-announce-ip -d 'The address that the primary reports for this replica; empty means the source address of its connection' -r -f
complete -c larder -n "__fish_larder_needs_command" -l replica-announce-port -d 'The port that the primary reports for this replica; 0 means the one that it listens on' -r -f
complete -c larder -n "__fish_larder_needs_command" -l repl-backlog-size -d 'The size of the replication backlog, from which replicas catch up after a lost connection' -r -f
complete -c larder -n "__fish_larder_needs_command" -l repl-backlog-ttl -d 'How long the backlog is kept without any replica; 0 means forever' -r -f
complete -c larder -n "__fish_larder_needs_command" -l repl-timeout -d 'How long a replication link may be silent before it is closed' -r -f
complete -c larder -n "__fish_larder_needs_command" -l repl-ping-replica-period -d 'How often an idle primary pings its replicas' -r -f
complete -c larder -n "__fish_larder_needs_command" -l min-replicas-to-write -d 'Reject writes if fewer replicas are connected; 0 disables this' -r -f
complete -c larder -n "__fish_larder_needs_command" -l min-replicas-max-lag -d 'How long a replica may be silent and still count for min-replicas-to-write; 0 disables both settings' -r -f
complete -c larder -n "__fish_larder_needs_command" -l durability -d 'Which nodes must have a write before the client gets its reply: only the primary (`async`), one replica as well (`replica`), or a majority of the primary and its replicas (`quorum`)' -r -f -a "async\t''
replica\t''
quorum\t''"
complete -c larder -n "__fish_larder_needs_command" -l durability-timeout -d 'How long a reply may wait for durability' -r -f
complete -c larder -n "__fish_larder_needs_command" -l cluster-enabled -d 'Make the node part of a cluster' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l cluster-nodes -d 'The nodes that create the cluster together: HOST:PORT or HOST:PORT@BUS-PORT' -r -f
complete -c larder -n "__fish_larder_needs_command" -l join -d 'Nodes of an existing cluster to join: HOST:PORT or HOST:PORT@BUS-PORT' -r -f
complete -c larder -n "__fish_larder_needs_command" -l bus-port -d 'The TCP port for other nodes of the cluster; 0 means the client port + 10000' -r -f
complete -c larder -n "__fish_larder_needs_command" -l cluster-secret -d 'The shared secret by which the nodes of a cluster authenticate each other' -r -f
complete -c larder -n "__fish_larder_needs_command" -l cluster-replicas -d 'The number of replicas per shard when the node creates a cluster' -r -f
complete -c larder -n "__fish_larder_needs_command" -l cluster-announce-ip -d 'The address that clients and other nodes use for this node; empty means the first one of bind, or the one in cluster-nodes' -r -f
complete -c larder -n "__fish_larder_needs_command" -l cluster-announce-port -d 'The port that clients use for this node; 0 means the one that it listens on' -r -f
complete -c larder -n "__fish_larder_needs_command" -l cluster-announce-tls-port -d 'The port that TLS clients use for this node' -r -f
complete -c larder -n "__fish_larder_needs_command" -l cluster-announce-bus-port -d 'The port that other nodes use for this node; 0 means the one that it listens on' -r -f
complete -c larder -n "__fish_larder_needs_command" -l cluster-weight -d 'The relative amount of data on this node: one with 200 holds twice as much as one with 100' -r -f
complete -c larder -n "__fish_larder_needs_command" -l cluster-zone -d 'The location of the node, such as a rack or a data centre' -r -f
complete -c larder -n "__fish_larder_needs_command" -l cluster-node-timeout -d 'How long a primary may be silent until a replica replaces it' -r -f
complete -c larder -n "__fish_larder_needs_command" -l cluster-abandon-after -d 'How long a shard may have no live member until the others take over its slots, without the keys: `10s`, or 0 for never' -r -f
complete -c larder -n "__fish_larder_needs_command" -l cluster-hand-over -d 'Whether a node that stops with the last copy of a shard first moves its slots to the other shards, within `shutdown-timeout`' -r -f -a "auto\t''
yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l cluster-allow-reads-when-down -d 'Let a primary without its lease answer reads, except at the durability `quorum`' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l routing -d 'What to do with commands whose keys are on another node' -r -f -a "redirect\t''
forward\t''
auto\t''"
complete -c larder -n "__fish_larder_needs_command" -l forward-port -d 'A second port, for clients without cluster support' -r -f
complete -c larder -n "__fish_larder_needs_command" -l forward-timeout -d 'How long to try to forward a command, for example during a failover' -r -f
complete -c larder -n "__fish_larder_needs_command" -l cluster-witness -d 'Hold no data and only vote, so that two nodes with data can fail over' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l site -d 'The name of this node\'s site: up to 32 letters, digits, `-` and `_`; empty means none' -r -f
complete -c larder -n "__fish_larder_needs_command" -l site-peer -d 'Another site: its name, and the addresses of some of its nodes, such as "west cache.west.example:6379"' -r -f
complete -c larder -n "__fish_larder_needs_command" -l site-user -d 'The user name for the other sites; empty means the default user' -r -f
complete -c larder -n "__fish_larder_needs_command" -l site-password -d 'The password for the other sites' -r -f
complete -c larder -n "__fish_larder_needs_command" -l site-memory -d 'The memory for tombstones, and for changes that wait for other sites' -r -f
complete -c larder -n "__fish_larder_needs_command" -l site-sync-rate -d 'How much a node sends per second to each other site while it compares keys or warms that site; 0 means no limit' -r -f
complete -c larder -n "__fish_larder_needs_command" -l site-clock-difference-max -d 'How far the clock of another site may differ' -r -f
complete -c larder -n "__fish_larder_needs_command" -l site-flushes-cross -d 'Send FLUSHDB and FLUSHALL to the other sites, for the keys under rules with `sites`' -r -f -a "yes\t''
no\t''"
complete -c larder -n "__fish_larder_needs_command" -l site-catch-up-timeout -d 'How long a started node that hears from no other site stays not ready' -r -f
complete -c larder -n "__fish_larder_needs_command" -s v -l version -d 'Print the version'
complete -c larder -n "__fish_larder_needs_command" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_needs_command" -a "demo" -d 'Show on temporary nodes how Larder protects a database; takes up to 30 s'
complete -c larder -n "__fish_larder_needs_command" -a "config" -d 'Inspect the configuration'
complete -c larder -n "__fish_larder_needs_command" -a "rdb" -d 'Inspect RDB files'
complete -c larder -n "__fish_larder_needs_command" -a "cluster" -d 'Inspect or change a cluster through any of its nodes'
complete -c larder -n "__fish_larder_needs_command" -a "sites" -d 'Inspect the links of a site to the other sites'
complete -c larder -n "__fish_larder_needs_command" -a "top" -d 'Show which prefixes and keys account for the memory and requests of a node or cluster'
complete -c larder -n "__fish_larder_needs_command" -a "advise" -d 'Show what hurts the database behind a node or cluster, and rules that would help'
complete -c larder -n "__fish_larder_needs_command" -a "health" -d 'Check whether a node has its data and serves clients; exits with 1 if not'
complete -c larder -n "__fish_larder_needs_command" -a "backup" -d 'Copy all keys, functions and rules of a node or cluster to one file'
complete -c larder -n "__fish_larder_needs_command" -a "restore" -d 'Load a backup into a running node, or a cluster of any size'
complete -c larder -n "__fish_larder_needs_command" -a "import" -d 'Copy a running Redis, Valkey, Larder or memcached to another server or cluster'
complete -c larder -n "__fish_larder_needs_command" -a "origins" -d 'Work with the origins file of read-through'
complete -c larder -n "__fish_larder_needs_command" -a "up" -d 'Run all nodes of a directory as child processes with a common log, and stop them together'
complete -c larder -n "__fish_larder_using_subcommand demo; and not __fish_seen_subcommand_from flood penetration avalanche cold-start scale-out failover" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand demo; and not __fish_seen_subcommand_from flood penetration avalanche cold-start scale-out failover" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand demo; and not __fish_seen_subcommand_from flood penetration avalanche cold-start scale-out failover" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand demo; and not __fish_seen_subcommand_from flood penetration avalanche cold-start scale-out failover" -f -a "flood" -d '200 clients miss one key at once; a lease lets one load it'
complete -c larder -n "__fish_larder_using_subcommand demo; and not __fish_seen_subcommand_from flood penetration avalanche cold-start scale-out failover" -f -a "penetration" -d 'Clients ask for rows that do not exist; the cache answers'
complete -c larder -n "__fish_larder_using_subcommand demo; and not __fish_seen_subcommand_from flood penetration avalanche cold-start scale-out failover" -f -a "avalanche" -d 'All keys expire together; jitter staggers their TTLs'
complete -c larder -n "__fish_larder_using_subcommand demo; and not __fish_seen_subcommand_from flood penetration avalanche cold-start scale-out failover" -f -a "cold-start" -d 'A node restarts; a warm start reloads its hottest keys'
complete -c larder -n "__fish_larder_using_subcommand demo; and not __fish_seen_subcommand_from flood penetration avalanche cold-start scale-out failover" -f -a "scale-out" -d 'A node is added; consistent hashing keeps the cache valid'
complete -c larder -n "__fish_larder_using_subcommand demo; and not __fish_seen_subcommand_from flood penetration avalanche cold-start scale-out failover" -f -a "failover" -d 'A primary crashes; its replica takes over with the keys'
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from flood" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from flood" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from flood" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from flood" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from penetration" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from penetration" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from penetration" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from penetration" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from avalanche" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from avalanche" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from avalanche" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from avalanche" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from cold-start" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from cold-start" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from cold-start" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from cold-start" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from scale-out" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from scale-out" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from scale-out" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from scale-out" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from failover" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from failover" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from failover" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand demo; and __fish_seen_subcommand_from failover" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand config; and not __fish_seen_subcommand_from explain" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand config; and not __fish_seen_subcommand_from explain" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand config; and not __fish_seen_subcommand_from explain" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand config; and not __fish_seen_subcommand_from explain" -f -a "explain" -d 'Print settings with their values, sources, defaults and accepted values'
complete -c larder -n "__fish_larder_using_subcommand config; and __fish_seen_subcommand_from explain" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand config; and __fish_seen_subcommand_from explain" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand config; and __fish_seen_subcommand_from explain" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand config; and __fish_seen_subcommand_from explain" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand rdb; and not __fish_seen_subcommand_from check stats" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand rdb; and not __fish_seen_subcommand_from check stats" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand rdb; and not __fish_seen_subcommand_from check stats" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand rdb; and not __fish_seen_subcommand_from check stats" -f -a "check" -d 'Read the whole file and report whether it is intact; exits with 1 if not'
complete -c larder -n "__fish_larder_using_subcommand rdb; and not __fish_seen_subcommand_from check stats" -f -a "stats" -d 'Report what takes up space: types, largest keys, prefixes, TTLs'
complete -c larder -n "__fish_larder_using_subcommand rdb; and __fish_seen_subcommand_from check" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand rdb; and __fish_seen_subcommand_from check" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand rdb; and __fish_seen_subcommand_from check" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand rdb; and __fish_seen_subcommand_from check" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand rdb; and __fish_seen_subcommand_from stats" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand rdb; and __fish_seen_subcommand_from stats" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand rdb; and __fish_seen_subcommand_from stats" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand rdb; and __fish_seen_subcommand_from stats" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand cluster; and not __fish_seen_subcommand_from status slots add drain remove rebalance failover replicas recover" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and not __fish_seen_subcommand_from status slots add drain remove rebalance failover replicas recover" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and not __fish_seen_subcommand_from status slots add drain remove rebalance failover replicas recover" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand cluster; and not __fish_seen_subcommand_from status slots add drain remove rebalance failover replicas recover" -f -a "status" -d 'Show the nodes and their states; exits with 1 if some slots are not served'
complete -c larder -n "__fish_larder_using_subcommand cluster; and not __fish_seen_subcommand_from status slots add drain remove rebalance failover replicas recover" -f -a "slots" -d 'Show which node has which slots, and which slots are moving'
complete -c larder -n "__fish_larder_using_subcommand cluster; and not __fish_seen_subcommand_from status slots add drain remove rebalance failover replicas recover" -f -a "add" -d 'Show how to add a node'
complete -c larder -n "__fish_larder_using_subcommand cluster; and not __fish_seen_subcommand_from status slots add drain remove rebalance failover replicas recover" -f -a "drain" -d 'Move all data off a node, and wait until that is done'
complete -c larder -n "__fish_larder_using_subcommand cluster; and not __fish_seen_subcommand_from status slots add drain remove rebalance failover replicas recover" -f -a "remove" -d 'Remove a node permanently, after it was drained or lost'
complete -c larder -n "__fish_larder_using_subcommand cluster; and not __fish_seen_subcommand_from status slots add drain remove rebalance failover replicas recover" -f -a "rebalance" -d 'Wait until the data is balanced among the shards; slots move automatically'
complete -c larder -n "__fish_larder_using_subcommand cluster; and not __fish_seen_subcommand_from status slots add drain remove rebalance failover replicas recover" -f -a "failover" -d 'Promote a replica without losing a write'
complete -c larder -n "__fish_larder_using_subcommand cluster; and not __fish_seen_subcommand_from status slots add drain remove rebalance failover replicas recover" -f -a "replicas" -d 'Set the number of replicas per shard'
complete -c larder -n "__fish_larder_using_subcommand cluster; and not __fish_seen_subcommand_from status slots add drain remove rebalance failover replicas recover" -f -a "recover" -d 'Rebuild the cluster from its survivors after most voters are lost for good'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from status" -l at -d 'Any node of the cluster [default: this machine, at the configured port]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from status" -l cacert -d 'The CA certificate to verify the node with [default: the tls-ca-cert-file setting]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from status" -l cacertdir -d 'A folder of CA certificates to verify the node with' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from status" -l cert -d 'The client certificate to present to the node [default: the configured one]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from status" -l key -d 'The private key of --cert' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from status" -l sni -d 'The host name to ask the server for [default: that of its address]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from status" -l user -d 'The user to log in as' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from status" -l pass -d 'The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from status" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from status" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from status" -l tls -d 'Connect with TLS [default: on if the port setting is 0]'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from status" -l verify-host -d 'Also check that the node\'s certificate is for that host'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from status" -l insecure -d 'Accept any certificate of the node'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from status" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from status" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from slots" -l at -d 'Any node of the cluster [default: this machine, at the configured port]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from slots" -l cacert -d 'The CA certificate to verify the node with [default: the tls-ca-cert-file setting]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from slots" -l cacertdir -d 'A folder of CA certificates to verify the node with' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from slots" -l cert -d 'The client certificate to present to the node [default: the configured one]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from slots" -l key -d 'The private key of --cert' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from slots" -l sni -d 'The host name to ask the server for [default: that of its address]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from slots" -l user -d 'The user to log in as' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from slots" -l pass -d 'The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from slots" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from slots" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from slots" -l tls -d 'Connect with TLS [default: on if the port setting is 0]'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from slots" -l verify-host -d 'Also check that the node\'s certificate is for that host'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from slots" -l insecure -d 'Accept any certificate of the node'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from slots" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from slots" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from add" -l at -d 'Any node of the cluster [default: this machine, at the configured port]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from add" -l cacert -d 'The CA certificate to verify the node with [default: the tls-ca-cert-file setting]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from add" -l cacertdir -d 'A folder of CA certificates to verify the node with' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from add" -l cert -d 'The client certificate to present to the node [default: the configured one]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from add" -l key -d 'The private key of --cert' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from add" -l sni -d 'The host name to ask the server for [default: that of its address]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from add" -l user -d 'The user to log in as' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from add" -l pass -d 'The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from add" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from add" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from add" -l tls -d 'Connect with TLS [default: on if the port setting is 0]'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from add" -l verify-host -d 'Also check that the node\'s certificate is for that host'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from add" -l insecure -d 'Accept any certificate of the node'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from add" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from add" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -l at -d 'Any node of the cluster [default: this machine, at the configured port]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -l cacert -d 'The CA certificate to verify the node with [default: the tls-ca-cert-file setting]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -l cacertdir -d 'A folder of CA certificates to verify the node with' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -l cert -d 'The client certificate to present to the node [default: the configured one]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -l key -d 'The private key of --cert' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -l sni -d 'The host name to ask the server for [default: that of its address]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -l user -d 'The user to log in as' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -l pass -d 'The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -l tls -d 'Connect with TLS [default: on if the port setting is 0]'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -l verify-host -d 'Also check that the node\'s certificate is for that host'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -l insecure -d 'Accept any certificate of the node'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -l cancel -d 'Cancel the drain'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from drain" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -l at -d 'Any node of the cluster [default: this machine, at the configured port]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -l cacert -d 'The CA certificate to verify the node with [default: the tls-ca-cert-file setting]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -l cacertdir -d 'A folder of CA certificates to verify the node with' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -l cert -d 'The client certificate to present to the node [default: the configured one]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -l key -d 'The private key of --cert' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -l sni -d 'The host name to ask the server for [default: that of its address]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -l user -d 'The user to log in as' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -l pass -d 'The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -l tls -d 'Connect with TLS [default: on if the port setting is 0]'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -l verify-host -d 'Also check that the node\'s certificate is for that host'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -l insecure -d 'Accept any certificate of the node'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -l force -d 'Discard data that no other node has'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from remove" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from rebalance" -l at -d 'Any node of the cluster [default: this machine, at the configured port]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from rebalance" -l cacert -d 'The CA certificate to verify the node with [default: the tls-ca-cert-file setting]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from rebalance" -l cacertdir -d 'A folder of CA certificates to verify the node with' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from rebalance" -l cert -d 'The client certificate to present to the node [default: the configured one]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from rebalance" -l key -d 'The private key of --cert' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from rebalance" -l sni -d 'The host name to ask the server for [default: that of its address]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from rebalance" -l user -d 'The user to log in as' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from rebalance" -l pass -d 'The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from rebalance" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from rebalance" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from rebalance" -l tls -d 'Connect with TLS [default: on if the port setting is 0]'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from rebalance" -l verify-host -d 'Also check that the node\'s certificate is for that host'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from rebalance" -l insecure -d 'Accept any certificate of the node'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from rebalance" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from rebalance" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -l at -d 'Any node of the cluster [default: this machine, at the configured port]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -l cacert -d 'The CA certificate to verify the node with [default: the tls-ca-cert-file setting]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -l cacertdir -d 'A folder of CA certificates to verify the node with' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -l cert -d 'The client certificate to present to the node [default: the configured one]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -l key -d 'The private key of --cert' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -l sni -d 'The host name to ask the server for [default: that of its address]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -l user -d 'The user to log in as' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -l pass -d 'The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -l tls -d 'Connect with TLS [default: on if the port setting is 0]'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -l verify-host -d 'Also check that the node\'s certificate is for that host'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -l insecure -d 'Accept any certificate of the node'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -l force -d 'Promote it even if the primary does not respond, and discard writes that the replica lacks'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from failover" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from replicas" -l at -d 'Any node of the cluster [default: this machine, at the configured port]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from replicas" -l cacert -d 'The CA certificate to verify the node with [default: the tls-ca-cert-file setting]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from replicas" -l cacertdir -d 'A folder of CA certificates to verify the node with' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from replicas" -l cert -d 'The client certificate to present to the node [default: the configured one]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from replicas" -l key -d 'The private key of --cert' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from replicas" -l sni -d 'The host name to ask the server for [default: that of its address]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from replicas" -l user -d 'The user to log in as' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from replicas" -l pass -d 'The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from replicas" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from replicas" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from replicas" -l tls -d 'Connect with TLS [default: on if the port setting is 0]'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from replicas" -l verify-host -d 'Also check that the node\'s certificate is for that host'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from replicas" -l insecure -d 'Accept any certificate of the node'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from replicas" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from replicas" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -l at -d 'Any node of the cluster [default: this machine, at the configured port]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -l cacert -d 'The CA certificate to verify the node with [default: the tls-ca-cert-file setting]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -l cacertdir -d 'A folder of CA certificates to verify the node with' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -l cert -d 'The client certificate to present to the node [default: the configured one]' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -l key -d 'The private key of --cert' -r -F
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -l sni -d 'The host name to ask the server for [default: that of its address]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -l user -d 'The user to log in as' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -l pass -d 'The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]' -r
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -l tls -d 'Connect with TLS [default: on if the port setting is 0]'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -l verify-host -d 'Also check that the node\'s certificate is for that host'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -l insecure -d 'Accept any certificate of the node'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -l yes -d 'Do not ask for confirmation'
complete -c larder -n "__fish_larder_using_subcommand cluster; and __fish_seen_subcommand_from recover" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand sites; and not __fish_seen_subcommand_from status" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand sites; and not __fish_seen_subcommand_from status" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand sites; and not __fish_seen_subcommand_from status" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand sites; and not __fish_seen_subcommand_from status" -f -a "status" -d 'Show the state, lag and queue of each link; exits with 1 if one does not work'
complete -c larder -n "__fish_larder_using_subcommand sites; and __fish_seen_subcommand_from status" -l at -d 'Any node of the site [default: this machine, at the configured port]' -r
complete -c larder -n "__fish_larder_using_subcommand sites; and __fish_seen_subcommand_from status" -l cacert -d 'The CA certificate to verify the node with [default: the tls-ca-cert-file setting]' -r -F
complete -c larder -n "__fish_larder_using_subcommand sites; and __fish_seen_subcommand_from status" -l cacertdir -d 'A folder of CA certificates to verify the node with' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_using_subcommand sites; and __fish_seen_subcommand_from status" -l cert -d 'The client certificate to present to the node [default: the configured one]' -r -F
complete -c larder -n "__fish_larder_using_subcommand sites; and __fish_seen_subcommand_from status" -l key -d 'The private key of --cert' -r -F
complete -c larder -n "__fish_larder_using_subcommand sites; and __fish_seen_subcommand_from status" -l sni -d 'The host name to ask the server for [default: that of its address]' -r
complete -c larder -n "__fish_larder_using_subcommand sites; and __fish_seen_subcommand_from status" -l user -d 'The user to log in as' -r
complete -c larder -n "__fish_larder_using_subcommand sites; and __fish_seen_subcommand_from status" -l pass -d 'The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]' -r
complete -c larder -n "__fish_larder_using_subcommand sites; and __fish_seen_subcommand_from status" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand sites; and __fish_seen_subcommand_from status" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand sites; and __fish_seen_subcommand_from status" -l tls -d 'Connect with TLS [default: on if the port setting is 0]'
complete -c larder -n "__fish_larder_using_subcommand sites; and __fish_seen_subcommand_from status" -l verify-host -d 'Also check that the node\'s certificate is for that host'
complete -c larder -n "__fish_larder_using_subcommand sites; and __fish_seen_subcommand_from status" -l insecure -d 'Accept any certificate of the node'
complete -c larder -n "__fish_larder_using_subcommand sites; and __fish_seen_subcommand_from status" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand sites; and __fish_seen_subcommand_from status" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand top" -l at -d 'A node, or its forward-port to cover the whole cluster [default: this machine, at the configured port]' -r
complete -c larder -n "__fish_larder_using_subcommand top" -l cacert -d 'The CA certificate to verify the node with [default: the tls-ca-cert-file setting]' -r -F
complete -c larder -n "__fish_larder_using_subcommand top" -l cacertdir -d 'A folder of CA certificates to verify the node with' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_using_subcommand top" -l cert -d 'The client certificate to present to the node [default: the configured one]' -r -F
complete -c larder -n "__fish_larder_using_subcommand top" -l key -d 'The private key of --cert' -r -F
complete -c larder -n "__fish_larder_using_subcommand top" -l sni -d 'The host name to ask the server for [default: that of its address]' -r
complete -c larder -n "__fish_larder_using_subcommand top" -l user -d 'The user to log in as' -r
complete -c larder -n "__fish_larder_using_subcommand top" -l pass -d 'The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]' -r
complete -c larder -n "__fish_larder_using_subcommand top" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand top" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand top" -l tls -d 'Connect with TLS [default: on if the port setting is 0]'
complete -c larder -n "__fish_larder_using_subcommand top" -l verify-host -d 'Also check that the node\'s certificate is for that host'
complete -c larder -n "__fish_larder_using_subcommand top" -l insecure -d 'Accept any certificate of the node'
complete -c larder -n "__fish_larder_using_subcommand top" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand top" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand advise" -l cacert -d 'The CA certificate to verify the node with [default: the tls-ca-cert-file setting]' -r -F
complete -c larder -n "__fish_larder_using_subcommand advise" -l cacertdir -d 'A folder of CA certificates to verify the node with' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_using_subcommand advise" -l cert -d 'The client certificate to present to the node [default: the configured one]' -r -F
complete -c larder -n "__fish_larder_using_subcommand advise" -l key -d 'The private key of --cert' -r -F
complete -c larder -n "__fish_larder_using_subcommand advise" -l sni -d 'The host name to ask the server for [default: that of its address]' -r
complete -c larder -n "__fish_larder_using_subcommand advise" -l user -d 'The user to log in as' -r
complete -c larder -n "__fish_larder_using_subcommand advise" -l pass -d 'The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]' -r
complete -c larder -n "__fish_larder_using_subcommand advise" -l at -d 'A node, or any node of a cluster [default: this machine, at the configured port]' -r
complete -c larder -n "__fish_larder_using_subcommand advise" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand advise" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand advise" -l tls -d 'Connect with TLS [default: on if the port setting is 0]'
complete -c larder -n "__fish_larder_using_subcommand advise" -l verify-host -d 'Also check that the node\'s certificate is for that host'
complete -c larder -n "__fish_larder_using_subcommand advise" -l insecure -d 'Accept any certificate of the node'
complete -c larder -n "__fish_larder_using_subcommand advise" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand advise" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand health" -l at -d 'The node [default: this machine, at the configured port]' -r
complete -c larder -n "__fish_larder_using_subcommand health" -l cacert -d 'The CA certificate to verify the node with [default: the tls-ca-cert-file setting]' -r -F
complete -c larder -n "__fish_larder_using_subcommand health" -l cacertdir -d 'A folder of CA certificates to verify the node with' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_using_subcommand health" -l cert -d 'The client certificate to present to the node [default: the configured one]' -r -F
complete -c larder -n "__fish_larder_using_subcommand health" -l key -d 'The private key of --cert' -r -F
complete -c larder -n "__fish_larder_using_subcommand health" -l sni -d 'The host name to ask the server for [default: that of its address]' -r
complete -c larder -n "__fish_larder_using_subcommand health" -l user -d 'The user to log in as' -r
complete -c larder -n "__fish_larder_using_subcommand health" -l pass -d 'The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]' -r
complete -c larder -n "__fish_larder_using_subcommand health" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand health" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand health" -l tls -d 'Connect with TLS [default: on if the port setting is 0]'
complete -c larder -n "__fish_larder_using_subcommand health" -l verify-host -d 'Also check that the node\'s certificate is for that host'
complete -c larder -n "__fish_larder_using_subcommand health" -l insecure -d 'Accept any certificate of the node'
complete -c larder -n "__fish_larder_using_subcommand health" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand backup" -l at -d 'A single node, or any node of a cluster [default: this machine, at the configured port]' -r
complete -c larder -n "__fish_larder_using_subcommand backup" -l cacert -d 'The CA certificate to verify the node with [default: the tls-ca-cert-file setting]' -r -F
complete -c larder -n "__fish_larder_using_subcommand backup" -l cacertdir -d 'A folder of CA certificates to verify the node with' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_using_subcommand backup" -l cert -d 'The client certificate to present to the node [default: the configured one]' -r -F
complete -c larder -n "__fish_larder_using_subcommand backup" -l key -d 'The private key of --cert' -r -F
complete -c larder -n "__fish_larder_using_subcommand backup" -l sni -d 'The host name to ask the server for [default: that of its address]' -r
complete -c larder -n "__fish_larder_using_subcommand backup" -l user -d 'The user to log in as' -r
complete -c larder -n "__fish_larder_using_subcommand backup" -l pass -d 'The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]' -r
complete -c larder -n "__fish_larder_using_subcommand backup" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand backup" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand backup" -l tls -d 'Connect with TLS [default: on if the port setting is 0]'
complete -c larder -n "__fish_larder_using_subcommand backup" -l verify-host -d 'Also check that the node\'s certificate is for that host'
complete -c larder -n "__fish_larder_using_subcommand backup" -l insecure -d 'Accept any certificate of the node'
complete -c larder -n "__fish_larder_using_subcommand backup" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand backup" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand restore" -l at -d 'A single node, or any node of a cluster [default: this machine, at the configured port]' -r
complete -c larder -n "__fish_larder_using_subcommand restore" -l cacert -d 'The CA certificate to verify the node with [default: the tls-ca-cert-file setting]' -r -F
complete -c larder -n "__fish_larder_using_subcommand restore" -l cacertdir -d 'A folder of CA certificates to verify the node with' -r -f -a "(__fish_complete_directories)"
complete -c larder -n "__fish_larder_using_subcommand restore" -l cert -d 'The client certificate to present to the node [default: the configured one]' -r -F
complete -c larder -n "__fish_larder_using_subcommand restore" -l key -d 'The private key of --cert' -r -F
complete -c larder -n "__fish_larder_using_subcommand restore" -l sni -d 'The host name to ask the server for [default: that of its address]' -r
complete -c larder -n "__fish_larder_using_subcommand restore" -l user -d 'The user to log in as' -r
complete -c larder -n "__fish_larder_using_subcommand restore" -l pass -d 'The password [default: the requirepass setting, for example from LARDER_REQUIREPASS]' -r
complete -c larder -n "__fish_larder_using_subcommand restore" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand restore" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand restore" -l tls -d 'Connect with TLS [default: on if the port setting is 0]'
complete -c larder -n "__fish_larder_using_subcommand restore" -l verify-host -d 'Also check that the node\'s certificate is for that host'
complete -c larder -n "__fish_larder_using_subcommand restore" -l insecure -d 'Accept any certificate of the node'
complete -c larder -n "__fish_larder_using_subcommand restore" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand restore" -l force -d 'Accept nodes that have keys, and overwrite those that are also in the backup'
complete -c larder -n "__fish_larder_using_subcommand restore" -l as-new -d 'In a site: restore keys as new writes, which undo later writes and deletions'
complete -c larder -n "__fish_larder_using_subcommand restore" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand import" -l source-load -d 'The share of its time that the source may spend on the import' -r
complete -c larder -n "__fish_larder_using_subcommand import" -l pause-max -d 'Give up a cutover that pauses writes for longer [default: 10s]' -r
complete -c larder -n "__fish_larder_using_subcommand import" -l ttl-max -d 'The longest TTL of a key from memcached [default: 1h]' -r
complete -c larder -n "__fish_larder_using_subcommand import" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand import" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand import" -l check -d 'Only read, and name what would not work'
complete -c larder -n "__fish_larder_using_subcommand import" -l follow -d 'After the copy, keep up with the source until Ctrl-C'
complete -c larder -n "__fish_larder_using_subcommand import" -l verify -d 'Only compare contents and TTLs; with --follow, compare while copying'
complete -c larder -n "__fish_larder_using_subcommand import" -l cutover -d 'Copy, follow and compare; then pause the source\'s writes, so that clients can switch'
complete -c larder -n "__fish_larder_using_subcommand import" -l replace -d 'Accept a target with keys: overwrite them, and delete those that the source lacks'
complete -c larder -n "__fish_larder_using_subcommand import" -l json -d 'Print a line of JSON for each event'
complete -c larder -n "__fish_larder_using_subcommand import" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand origins; and not __fish_seen_subcommand_from check trigger" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand origins; and not __fish_seen_subcommand_from check trigger" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand origins; and not __fish_seen_subcommand_from check trigger" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand origins; and not __fish_seen_subcommand_from check trigger" -f -a "check" -d 'Connect to each origin and prepare each query; exits with 1 on a fault'
complete -c larder -n "__fish_larder_using_subcommand origins; and not __fish_seen_subcommand_from check trigger" -f -a "trigger" -d 'Print the SQL with which PostgreSQL announces changes'
complete -c larder -n "__fish_larder_using_subcommand origins; and __fish_seen_subcommand_from check" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand origins; and __fish_seen_subcommand_from check" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand origins; and __fish_seen_subcommand_from check" -l json -d 'Print JSON'
complete -c larder -n "__fish_larder_using_subcommand origins; and __fish_seen_subcommand_from check" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand origins; and __fish_seen_subcommand_from trigger" -l origin -d 'The origin, if several have listen' -r
complete -c larder -n "__fish_larder_using_subcommand origins; and __fish_seen_subcommand_from trigger" -l table -d 'A table that queries read in a way that the command cannot see; may be repeated' -r
complete -c larder -n "__fish_larder_using_subcommand origins; and __fish_seen_subcommand_from trigger" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand origins; and __fish_seen_subcommand_from trigger" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand origins; and __fish_seen_subcommand_from trigger" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c larder -n "__fish_larder_using_subcommand up" -l port -d 'The TCP port to listen on' -r -f
complete -c larder -n "__fish_larder_using_subcommand up" -l requirepass -d 'The password that clients must send with AUTH or HELLO; empty means none' -r -f
complete -c larder -n "__fish_larder_using_subcommand up" -s h -l help -d 'Print help (see more with \'--help\')'
