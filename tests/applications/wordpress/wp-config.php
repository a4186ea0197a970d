<?php
// The site's settings, in place of Debian's file, which reads them from /etc. The plugin keeps its defaults.

define('DB_HOST', '127.0.0.1:' . getenv('DATABASE_PORT'));
define('DB_NAME', 'wordpress');
define('DB_USER', 'root');
define('DB_PASSWORD', '');
define('WP_HOME', 'http://' . getenv('SITE_HOST'));
define('WP_SITEURL', WP_HOME);
define('WP_DEFAULT_THEME', 'twentytwentyone');
define('WP_REDIS_PORT', (int) getenv('CACHE_PORT'));
$table_prefix = 'wp_';
foreach (['AUTH', 'SECURE_AUTH', 'LOGGED_IN', 'NONCE'] as $scheme) {
    define("{$scheme}_KEY", "$scheme key only for this test");
    define("{$scheme}_SALT", "$scheme salt only for this test");
}

// The site sends no requests and no mail.
define('DISABLE_WP_CRON', true);
$wp_filter['pre_http_request'][10][] = ['function' => fn () => new WP_Error('offline', 'offline'), 'accepted_args' => 0];
$wp_filter['pre_wp_mail'][10][] = ['function' => fn () => false, 'accepted_args' => 0];

require_once ABSPATH . 'wp-settings.php';
