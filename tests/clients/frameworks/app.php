<?php
// app.php laravel|symfony PORT: a PHP process, which runs one call at a time. ../frameworks.py sends its calls.

use Illuminate\Cache\CacheManager;
use Illuminate\Container\Container;
use Illuminate\Redis\RedisManager;
use Illuminate\Support\Facades\Cache;
use Symfony\Component\Cache\Adapter\RedisAdapter;

const VALUE = 'value';

// Each of these returns two functions: one reads a key, and one fetches a key with a TTL in seconds.

function laravel(int $port): array
{
    require_once 'Illuminate/Cache/autoload.php';
    require_once 'Illuminate/Container/autoload.php';
    $app = new Container();
    $app['config'] = [
        'cache.default' => 'redis',
        'cache.prefix' => 'laravel_cache',
        'cache.stores.redis' => ['driver' => 'redis'],
    ];
    $app['redis'] = new RedisManager($app, 'phpredis', ['default' => ['host' => '127.0.0.1', 'port' => $port]]);
    $app['cache'] = new CacheManager($app);
    Cache::setFacadeApplication($app);
    return [fn ($key) => Cache::get($key), fn ($key, $ttl, $load) => Cache::remember($key, $ttl, $load)];
}

// Under PHP-FPM, a file lock lets one process of a host load a key. Symfony turns it off on the command line, so each
// of these processes stands for a host.
function symfony(int $port): array
{
    require_once 'Symfony/Component/Cache/autoload.php';
    $cache = new RedisAdapter(RedisAdapter::createConnection("redis://127.0.0.1:$port"));
    $fetch = fn ($key, $ttl, $load) => $cache->get($key, function ($item) use ($ttl, $load) {
        $item->expiresAfter($ttl);
        return $load();
    });
    return [fn ($key) => $cache->getItem($key)->get(), $fetch];
}

ini_set('display_errors', 'stderr');
[$read, $fetch] = ['laravel' => 'laravel', 'symfony' => 'symfony'][$argv[1]]((int) $argv[2]);
while ($call = fscanf(STDIN, '%d %s %s %d %d')) {
    [$id, $verb, $key, $ttl, $loadMs] = $call;
    $loads = 0;
    $load = function () use (&$loads, $loadMs) {
        $loads += 1;
        usleep($loadMs * 1000);
        return VALUE;
    };
    if ($verb === 'read' ? $read($key) !== null : $fetch($key, $ttl, $load) !== VALUE) {
        throw new UnexpectedValueException("$key has a wrong value");
    }
    printf("%d %d\n", $id, $loads);
}
