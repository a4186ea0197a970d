<?php
// The pages of sites.py on PHP's own sessions, stored by phpredis with locking. A router for `php -d larder.port=PORT -S`.

// PHP reports a failed lock or write only as a notice or warning.
set_error_handler(fn ($level, $message) => throw new ErrorException($message));
ini_set('session.save_handler', 'redis');
ini_set('session.save_path', 'tcp://127.0.0.1:' . get_cfg_var('larder.port'));
ini_set('redis.session.locking_enabled', '1');

session_start();
$path = $_SERVER['REQUEST_URI'];
if (str_starts_with($path, '/login/')) {
    session_regenerate_id(true);
    $_SESSION = ['name' => basename($path), 'pages' => 0];
} elseif (!isset($_SESSION['name'])) {
    http_response_code(401);
} elseif ($path === '/page') {
    $_SESSION['pages'] += 1;
} elseif ($path === '/slow') {
    usleep(300000);
    $_SESSION['pages'] += 1;
} elseif ($path === '/logout') {
    session_destroy();
}
// Saves the session and releases its lock before the visitor has the response.
session_write_close();
echo json_encode($_SESSION);
