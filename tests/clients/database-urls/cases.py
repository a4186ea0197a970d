"""The URLs, by the client whose users write them.

`{primary}`, `{standby}` and `{mariadb}` are addresses, and so is `{dead}`, where nothing listens. Each also has a
`{NAME_port}`. Every URL names a port or a socket, so that no client falls back to a database of the machine.

Where two clients disagree about one URL, only one of them is listed. Django reads `options=-c+NAME` with a space,
which psql refuses. In psql, `port=` and `password=` replace the parts before the path; Rails 6.1 ignores them.
"""

from dataclasses import dataclass

POSTGRES_QUERY = "SELECT answer FROM whoami"
# The host in `current_user()` tells the socket from TCP. `div_precision_increment` stands for any session variable.
MARIADB_QUERY = "SELECT concat_ws(' ', current_user(), name, @@div_precision_increment) FROM place"
PIPES_QUERY = MARIADB_QUERY + " WHERE a = 1 || b = 1"


@dataclass(frozen=True)
class Case:
    url: str
    # Whether the client fails to read a row. The node must then fail, too.
    fails: bool = False
    special_query: str = ""
    # Replaces the scheme for the node alone, where no installed client knows that scheme.
    node_scheme: str = ""

    @property
    def query(self) -> str:
        return self.special_query or (POSTGRES_QUERY if "postg" in self.url.partition("//")[0] else MARIADB_QUERY)


PG = "postgresql://app:pw@{primary}/shop"
JDBC_PG = "jdbc:postgresql://{primary}/shop?user=app&password=pw"
JDBC_MYSQL = "jdbc:mysql://{mariadb}/shop?user=app&password=pw"
JDBC_MARIADB = "jdbc:mariadb://{mariadb}/shop?sslMode=disable&user=app&password=pw"
MYSQL = "mysql://app:pw@{mariadb}/shop"
MYSQL2 = "mysql2://app:pw@{mariadb}/shop"

PSQL = [
    Case(PG),
    Case("postgres://app:pw@{standby}/stock"),
    Case(PG + "?options=-c%20search_path%3Deu"),
    Case(PG + "?options=-csearch_path%3DEU"),
    Case(PG + "?options=--search_path%3D%22EU%22,public"),
    Case(PG + "?user=other&password=pw2&dbname=stock"),
    Case(PG + "?dbname=home&dbname=stock"),
    Case(PG + "?port={standby_port}"),
    Case("postgresql://app:pw@{dead}/shop?host=127.0.0.1&port={standby_port}"),
    Case("postgresql://app:pw@/shop?host={sockets}&port={primary_port}"),
    Case("postgresql://app:pw@localhost:{primary_port}/shop?host={sockets}"),
    Case("postgresql://app:pw@{sockets_encoded}:{primary_port}/shop"),
    Case("postgresql://hash:a#b@{primary}/shop"),
    Case("postgresql://question:a?b@{primary}/shop"),
    Case("postgresql://plus:a+b@{primary}/shop"),
    Case("postgresql://{primary}/shop?user=plus&password=a+b"),
    Case("postgresql://{primary}/shop?user=hash&password=a#b"),
    Case("postgresql://{primary}/shop?user=question&password=a?b"),
    Case("postgresql://filed@{primary}/shop?passfile={home}/passfile"),
    Case("postgresql://home@{primary}"),
    Case("postgresql://local@localhost:{primary_port}/shop?host={sockets}"),
    Case("postgresql://127.0.0.1:{standby_port}?service=stock"),
    Case(PG + "?service=stock"),
    Case(PG + "?service=missing", fails=True),
    Case("postgresql://app:pw@{dead},{standby},{primary}/shop"),
    Case("postgresql://app:pw@{dead},{standby},{primary}/shop?target_session_attrs=read-write"),
    Case("postgresql://app:pw@{standby},{primary}/shop?target_session_attrs=primary"),
    Case("postgresql://app:pw@{primary},{standby}/shop?target_session_attrs=standby"),
    Case("postgresql://app:pw@{primary},{standby}/shop?target_session_attrs=read-only"),
    Case("postgresql://app:pw@{primary},{standby}/shop?target_session_attrs=prefer-standby"),
    Case("postgresql://app:pw@{dead},{primary}/shop?target_session_attrs=prefer-standby"),
    Case("postgresql://app:pw@{dead}/shop?host=127.0.0.1,127.0.0.1&port={dead_port},{standby_port}"),
    Case(PG + "?target_session_attrs=standby", fails=True),
    Case("postgresql://slow:pw@{primary}/shop"),
    Case(
        PG + "?connect_timeout=5&application_name=shop&fallback_application_name=shop&client_encoding=UTF8"
        "&keepalives=1&keepalives_idle=30&keepalives_interval=10&keepalives_count=3&tcp_user_timeout=9000"
    ),
]

JDBC = [
    Case(JDBC_PG),
    Case(JDBC_PG + "&currentSchema=eu"),
    Case(JDBC_PG + "&currentSchema=EU"),
    Case(JDBC_PG + "&currentSchema=%22EU%22"),
    Case(JDBC_PG + "&currentSchema=missing,eu,public"),
    Case(JDBC_PG + "&currentSchema=%22my+schema%22"),
    Case(JDBC_PG + "&options=-c%20search_path=eu"),
    Case(JDBC_PG + "&options=-c+search_path%3Deu"),
    Case(JDBC_PG + "&currentSchema=eu&options=-c%20search_path=public"),
    Case(JDBC_PG + "&dbname=stock&port={standby_port}"),
    Case("jdbc:postgresql://{primary}/shop?user=plus&password=a%2Bb"),
    Case("jdbc:postgresql://{primary}/shop?user=space&password=a+b"),
    Case("jdbc:postgresql://{primary}/shop?user=hash&password=a#b"),
    Case("jdbc:postgresql://{primary}/shop?user=slow&password=pw&scramMaxIterations=600000"),
    Case("jdbc:postgresql://{dead},{standby},{primary}/shop?user=app&password=pw"),
    Case("jdbc:postgresql://{dead},{standby},{primary}/shop?user=app&password=pw&targetServerType=primary"),
    Case("jdbc:postgresql://{primary},{standby}/shop?user=app&password=pw&targetServerType=secondary"),
    Case("jdbc:postgresql://{primary},{standby}/shop?user=app&password=pw&targetServerType=preferSecondary"),
    Case("jdbc:postgresql://{standby},{primary}/shop?user=app&password=pw&targetServerType=preferPrimary"),
    Case("jdbc:postgresql://{dead},{standby}/shop?user=app&password=pw&targetServerType=preferPrimary"),
    Case(JDBC_PG + "&targetServerType=secondary", fails=True),
    Case(
        JDBC_PG + "&ApplicationName=shop&connectTimeout=5&socketTimeout=30&loginTimeout=5&tcpKeepAlive=true"
        "&prepareThreshold=0&preparedStatementCacheQueries=0&reWriteBatchedInserts=true&defaultRowFetchSize=100"
        "&stringtype=unspecified"
    ),
    Case(JDBC_MYSQL),
    Case(JDBC_MYSQL, special_query=PIPES_QUERY),
    Case("jdbc:mysql://other:pw2@{mariadb}/stock"),
    Case("jdbc:mysql://other:pw2@{mariadb}/shop?user=app&password=pw"),
    Case("jdbc:mysql://{mariadb}/shop?user=space&password=a+b"),
    Case("jdbc:mysql://space:a+b@{mariadb}/shop"),
    Case("jdbc:mysql://{dead},{mariadb}/shop?user=app&password=pw"),
    Case(JDBC_MYSQL + "&sessionVariables=sql_mode='ANSI_QUOTES,NO_ZERO_DATE',div_precision_increment=7"),
    Case(JDBC_MYSQL + "&sessionVariables=wait_timeout=60;div_precision_increment=7"),
    Case(
        JDBC_MYSQL + "&connectTimeout=5000&socketTimeout=30000&useUnicode=true&characterEncoding=UTF-8"
        "&serverTimezone=UTC&autoReconnect=true&cachePrepStmts=true&prepStmtCacheSize=250&prepStmtCacheSqlLimit=2048"
        "&useServerPrepStmts=true&rewriteBatchedStatements=true&zeroDateTimeBehavior=CONVERT_TO_NULL"
    ),
    Case(JDBC_MYSQL + "&useSSL=false&allowPublicKeyRetrieval=true"),
    Case(JDBC_MARIADB),
    Case("jdbc:mariadb://{mariadb}/shop?sslMode=disable&user=plus&password=a+b"),
    Case("jdbc:mariadb://{dead},{mariadb}/shop?sslMode=disable&user=app&password=pw"),
    Case(JDBC_MARIADB + "&sessionVariables=div_precision_increment=7"),
]

PRISMA = [
    Case(PG + "?schema=public"),
    Case(PG + "?schema=eu"),
    Case(PG + "?schema=EU"),
    Case(PG + "?schema=my%20schema"),
    Case(PG + "?schema=missing", fails=True),
    Case("postgresql://hash:a%23b@{primary}/shop?schema=eu"),
    Case("postgresql://app:pw@localhost:{primary_port}/shop?host={sockets}&schema=eu"),
    Case(
        PG + "?schema=eu&connection_limit=5&pool_timeout=10&connect_timeout=5&socket_timeout=30&pgbouncer=true"
        "&statement_cache_size=0"
    ),
]

RAILS = [
    Case(PG),
    Case(PG + "?schema_search_path=eu"),
    Case(PG + "?schema_search_path=EU,public"),
    Case(PG + "?schema_search_path=%22EU%22"),
    Case(PG + "?options=-c%20search_path%3Deu"),
    Case(PG + "?schema_search_path=eu&options=-c%20search_path%3Dpublic"),
    Case("postgresql://plus:a+b@{primary}/shop"),
    Case(
        PG + "?pool=5&timeout=5000&checkout_timeout=5&idle_timeout=300&reaping_frequency=10&encoding=unicode"
        "&prepared_statements=false&advisory_locks=false&statement_limit=200&min_messages=warning"
    ),
    Case(MYSQL2),
    Case(MYSQL2, special_query=PIPES_QUERY),
    Case(MYSQL2, node_scheme="trilogy"),
    Case("mysql2://plus:a+b@{mariadb}/stock"),
    Case("mysql2://app:pw@localhost:{dead_port}/shop?socket={socket}"),
    Case(MYSQL2 + "?socket={socket}"),
    Case(MYSQL2 + "?init_command=SET%20div_precision_increment%3D7"),
    Case(
        MYSQL2 + "?pool=5&encoding=utf8mb4&collation=utf8mb4_unicode_ci&reconnect=true&connect_timeout=5"
        "&read_timeout=30&write_timeout=30&wait_timeout=600"
    ),
]

DJANGO = [
    Case(PG),
    Case("postgis://app:pw@{primary}/stock"),
    Case(PG + "?currentSchema=eu"),
    Case(PG + "?currentSchema=EU"),
    Case(PG + "?options=-c%20search_path%3Deu"),
    Case(PG + "?options=-c+search_path%3Deu"),
    Case(PG + "?currentSchema=eu&options=-c%20search_path%3Dpublic"),
    Case("postgres://plus:a+b@{primary}/shop"),
    Case("postgres://app:pw@/shop?host={sockets}&port={primary_port}"),
    Case("postgres://app:pw@{sockets_encoded}:{primary_port}/shop"),
    Case("postgres://filed@{primary}/shop?passfile={home}/passfile"),
    Case(PG + "?connect_timeout=5&application_name=shop&server_side_binding=true&prepare_threshold=5"),
    Case(MYSQL),
    Case(MYSQL, special_query=PIPES_QUERY),
    Case("mysql://hash:a%23b@{mariadb}/stock"),
    Case("mysql://app:pw@localhost:{dead_port}/shop?unix_socket={socket}"),
    Case("mysql://app:pw@{socket_encoded}:{dead_port}/shop"),
    Case(MYSQL + "?unix_socket={socket}"),
    Case(MYSQL + "?init_command=SET%20div_precision_increment%3D7"),
    Case(MYSQL + "?init_command=SET+div_precision_increment%3D7"),
    Case(MYSQL, node_scheme="mariadb"),
    Case(MYSQL + "?charset=utf8mb4&connect_timeout=5&read_timeout=30&write_timeout=30"),
]

CASES = {"psql": PSQL, "JDBC": JDBC, "Prisma": PRISMA, "Rails": RAILS, "Django": DJANGO}

# URLs that `larder origins check` must refuse, each with the option that it must name.
UNKNOWN_OPTIONS = [
    (PG + "?shema=eu", "shema"),
    (PG + "?connect_timeout=5&tenant=eu", "tenant"),
    (JDBC_PG + "&socketFactory=com.example.Tunnel", "socketFactory"),
    (MYSQL + "?sokcet={socket}", "sokcet"),
    (JDBC_MYSQL + "&propertiesTransform=com.example.Router", "propertiesTransform"),
]
