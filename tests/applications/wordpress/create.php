<?php
// Creates the site in the current folder, with the posts and users that the argument lists in JSON.

$content = json_decode($argv[1], true);
(new mysqli('127.0.0.1', 'root', '', '', (int) getenv('DATABASE_PORT')))->query('CREATE DATABASE wordpress');

define('WP_INSTALLING', true);
$_SERVER['HTTP_HOST'] = getenv('SITE_HOST');
require getcwd() . '/wp-load.php';
require ABSPATH . 'wp-admin/includes/upgrade.php';

$site = wp_install('Site', $content['editor'], 'editor@example.com', false, '', $content['password']);
$wp_rewrite->set_permalink_structure('/%postname%/');
delete_option('rewrite_rules');
update_option('active_plugins', ['redis-cache/redis-cache.php']);
foreach ($content['users'] as $name) {
    wp_create_user($name, $content['password']);
}
foreach ($content['posts'] as $id => $text) {
    wp_insert_post([
        'import_id' => $id,
        'post_author' => $site['user_id'],
        'post_title' => "Post $id",
        'post_content' => $text,
        'post_date' => gmdate('Y-m-d H:i:s', strtotime("2020-01-01 +$id days")),
        'post_status' => 'publish',
        'tags_input' => ['tag-' . $id % 5],
    ]);
}
