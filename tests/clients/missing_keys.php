<?php
// missing_keys.php laravel|php|igbinary PORT fetch|delete KEY: one call for missing_keys.py, of Laravel's cache or of
// phpredis with a serializer. Prints the number of loads.

use Illuminate\Cache\RedisStore;
use Illuminate\Cache\Repository;
use Illuminate\Container\Container;
use Illuminate\Redis\RedisManager;

ini_set('display_errors', 'stderr');
[, $name, $port, $verb, $key] = $argv;
$redis = new Redis();
$redis->connect('127.0.0.1', (int) $port);
$loads = 0;
$value = $nothing = $name === 'laravel' ? false : null;
$load = function () use (&$loads, $nothing) {
    $loads += 1;
    return $nothing;
};
if ($verb === 'delete') {
    $redis->del($redis->keys($key));
} elseif ($name === 'laravel') {
    require_once 'Illuminate/Cache/autoload.php';
    require_once 'Illuminate/Container/autoload.php';
    $manager = new RedisManager(new Container(), 'phpredis', ['default' => ['host' => '127.0.0.1', 'port' => (int) $port]]);
    // For a value that it cannot read, PHP only warns and returns false.
    set_error_handler(fn ($level, $message) => throw new ErrorException($message), E_NOTICE | E_WARNING);
    $value = (new Repository(new RedisStore($manager)))->remember($key, 3600, $load);
} else {
    $redis->setOption(Redis::OPT_SERIALIZER, $name === 'php' ? Redis::SERIALIZER_PHP : Redis::SERIALIZER_IGBINARY);
    $value = $redis->get($key);
    if ($value === false) {
        $redis->setex($key, 3600, $value = $load());
    }
}
if ($value !== $nothing) {
    throw new UnexpectedValueException("$key is " . var_export($value, true));
}
echo "$loads\n";
