<?php
// The pages of sites.py behind Laravel's session middleware. A router for `php -d larder.port=PORT -S`.

use Illuminate\Cache\CacheServiceProvider;
use Illuminate\Config\Repository;
use Illuminate\Foundation\Application;
use Illuminate\Http\Request;
use Illuminate\Http\Response;
use Illuminate\Redis\RedisServiceProvider;
use Illuminate\Session\Middleware\StartSession;
use Illuminate\Session\SessionServiceProvider;

require_once 'Illuminate/autoload.php';

$app = new Application(getcwd());
// The settings of a new application with SESSION_DRIVER=redis.
$app['config'] = new Repository([
    'cache' => ['prefix' => 'laravel_cache', 'stores' => ['redis' => ['driver' => 'redis']]],
    'database' => [
        'redis' => [
            'options' => ['prefix' => 'laravel_database_'],
            'default' => ['host' => '127.0.0.1', 'port' => get_cfg_var('larder.port')],
        ],
    ],
    'session' => [
        'driver' => 'redis',
        'lifetime' => 120,
        'expire_on_close' => false,
        'lottery' => [2, 100],
        'cookie' => 'laravel_session',
        'path' => '/',
        'domain' => null,
    ],
]);
$app->register(CacheServiceProvider::class);
$app->register(RedisServiceProvider::class);
$app->register(SessionServiceProvider::class);

$app['router']->middleware(StartSession::class)->group(function ($router) {
    $unauthorized = new Response(status: 401);
    $router->post('/login/{name}', function ($name) {
        session()->regenerate(true);
        session(['name' => $name, 'pages' => 0]);
    });
    $router->get('/page', fn () => session('name') ? ['pages' => session()->increment('pages')] : $unauthorized);
    $router->get('/quiet', fn () => session('name') ? '' : $unauthorized);
    $router->post('/logout', function () {
        session()->invalidate();
    });
});
$app['request'] = Request::capture();
$app['router']->dispatch($app['request'])->send();
